# Publishes what dist/build makes, for a tag such as v0.2.0.
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    # The Debian package needs the glibc of this system or a later one.
    runs-on: ubuntu-22.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: sudo apt-get update -q && sudo apt-get install -qy dnsutils lintian musl-tools
      - run: rustup target add x86_64-unknown-linux-musl
      - run: dist/build
      - run: dist/check target/x86_64-unknown-linux-gnu/release
      - run: lintian --fail-on error target/dist/*.deb
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" --verify-tag target/dist/lictor* target/dist/SHA256SUMS \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
