# Publishes what dist/build and dist/image make, for a tag such as v0.4.0.
# The previews for Windows and macOS are added afterwards, so that neither can block a release.
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  linux:
    runs-on: ubuntu-latest
    # The programs need the glibc of this system or a later one. Unlike a runner, a container is not retired.
    container: ubuntu:22.04
    timeout-minutes: 180
    defaults:
      run:
        shell: bash
    steps:
      - name: Install the tools
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -q
          apt-get install -qy build-essential ca-certificates curl dnsutils gcc-aarch64-linux-gnu git libc6-dev-arm64-cross lintian \
            musl-tools python3 qemu-user-static
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag is the version of the program and of the chart
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "version: ${GITHUB_REF_NAME#v}" dist/chart/Chart.yaml
          grep -Fx "appVersion: ${GITHUB_REF_NAME#v}" dist/chart/Chart.yaml
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: llvm-tools
          targets: x86_64-unknown-linux-musl, aarch64-unknown-linux-gnu
      - uses: azure/setup-helm@v5
      - run: LICTOR_IMAGE=ghcr.io/${GITHUB_REPOSITORY,,} dist/build x86_64 aarch64
      - run: dist/check target/x86_64-unknown-linux-gnu/release
      - run: qemu-aarch64-static -L /usr/aarch64-linux-gnu target/aarch64-unknown-linux-gnu/release/lictor version
      - run: lintian --fail-on error target/dist/*.deb
      - uses: actions/upload-artifact@v7
        with:
          name: linux
          path: target/dist
  release:
    needs: linux
    # Later versions have no qemu-user-static.
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: linux
          path: target/dist
      - name: Build the image
        run: |
          sudo apt-get update -q
          sudo apt-get install -qy buildah qemu-user-static
          # An artifact does not keep the modes of its files.
          chmod 755 target/dist/entrypoint
          dist/image "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          buildah manifest push --all "$image" "docker://$image"
          gh release create "$GITHUB_REF_NAME" --verify-tag target/dist/lictor* target/dist/SHA256SUMS \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md). The image is \`$image\`."
  macos:
    runs-on: macos-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: cargo build --release --locked --package lictor-agent --config profile.release.strip=true
      - run: python3 .ci/lib/dev_agent.py target/release/lictor
      - uses: actions/upload-artifact@v7
        with:
          name: macos
          path: target/release/lictor
  previews:
    needs: [release, macos]
    if: ${{ !cancelled() && needs.release.result == 'success' }}
    strategy:
      fail-fast: false
      # Each rewrites the checksums.
      max-parallel: 1
      matrix:
        system: [apple, windows]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - if: matrix.system == 'apple'
        uses: actions/download-artifact@v8
        with:
          name: macos
          path: target/macos
      - if: matrix.system == 'apple'
        run: |
          mkdir target/dist
          cargo fetch --locked
          dist/archive aarch64-apple-darwin target/macos/lictor target/dist
      - if: matrix.system == 'windows'
        run: |
          sudo apt-get update -q
          sudo apt-get install -qy gcc-mingw-w64-x86-64-win32 zip
          rustup target add x86_64-pc-windows-gnu
          dist/build windows
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          SYSTEM: ${{ matrix.system }}
        run: |
          cd target/dist
          gh release download "$GITHUB_REF_NAME" --pattern SHA256SUMS --output published
          { grep -v -e "-$SYSTEM-" published; sha256sum lictor-*-"$SYSTEM"-*; } >SHA256SUMS
          gh release upload "$GITHUB_REF_NAME" --clobber lictor-*-"$SYSTEM"-* SHA256SUMS
