# shellcheck shell=bash
# Finds the blocks of the manual's numbered steps.

# step_block PAGE#ANCHOR NUMBER LANGUAGE: prints that block of a numbered step.
step_block() {
  awk -v anchor="${1#*#}" -v number="$2" -v fence="   \`\`\`$3" '
    /^#+ / { heading = tolower($0); sub(/^#+ /, "", heading); gsub(/[^a-z ]/, "", heading); gsub(/ /, "-", heading); step = 0 }
    /^[0-9]+\. / { step = $1 + 0 }
    /^   ```/ { inside = heading == anchor && step == number && $0 == fence; next }
    inside { print substr($0, 4) }' "$(dirname "${BASH_SOURCE[0]}")/../../docs/${1%#*}"
}
