# Publishes what dist/build and dist/image make, for a tag such as v0.2.0.
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
  packages: write
jobs:
  macos:
    runs-on: macos-14
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo build --release --locked --package lictor-agent --config profile.release.strip=true
      - run: python3 .ci/support/dev_agent.py target/release/lictor
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: target/release/lictor
  release:
    needs: macos
    # The programs need the glibc of this system or a later one.
    runs-on: ubuntu-22.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version of the program and of the chart
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "version: ${GITHUB_REF_NAME#v}" dist/chart/Chart.yaml
          grep -Fx "appVersion: ${GITHUB_REF_NAME#v}" dist/chart/Chart.yaml
      - name: Name the image
        run: echo "LICTOR_IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - name: Install the tools
        run: |
          sudo apt-get update -q
          sudo apt-get install -qy buildah dnsutils gcc-aarch64-linux-gnu libc6-dev-arm64-cross lintian musl-tools qemu-user-static \
            gcc-mingw-w64-x86-64-win32 zip
          rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-gnu x86_64-pc-windows-gnu
          helm version
      - uses: actions/download-artifact@v4
        with:
          name: macos
          path: target/macos
      - run: LICTOR_MACOS=target/macos/lictor dist/build x86_64 aarch64 windows
      - run: dist/check target/x86_64-unknown-linux-gnu/release
      - run: qemu-aarch64-static -L /usr/aarch64-linux-gnu target/aarch64-unknown-linux-gnu/release/lictor version
      - run: lintian --fail-on error target/dist/*.deb
      - run: dist/image "$LICTOR_IMAGE:${GITHUB_REF_NAME#v}"
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          image=$LICTOR_IMAGE:${GITHUB_REF_NAME#v}
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          buildah manifest push --all "$image" "docker://$image"
          gh release create "$GITHUB_REF_NAME" --verify-tag target/dist/lictor* target/dist/SHA256SUMS \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md). The image is \`$image\`."
