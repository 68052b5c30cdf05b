# A tag such as v1.2.3 publishes a GitHub release and an image. A manual run builds both and publishes nothing.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.read.outputs.version }}
      rust: ${{ steps.read.outputs.rust }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - id: read
        name: Check the tag against Cargo.toml and the changelog
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          printf '%s\n' "version=$version" "rust=$rust" >>"$GITHUB_OUTPUT"
          [ "$GITHUB_EVENT_NAME" = push ] || exit 0
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::Cargo.toml has version $version"; exit 1; }
          grep -qF "## [$version]" CHANGELOG.md || { echo "::error::CHANGELOG.md has no section for $version"; exit 1; }

  test:
    needs: version
    uses: ./.github/workflows/test.yml

  build:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, clients: true }
          - { runner: ubuntu-24.04-arm }
          - { runner: macos-15 }
          - { runner: macos-15-intel }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      RUSTUP_TOOLCHAIN: ${{ needs.version.outputs.rust }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/package cli
      - if: matrix.clients
        run: scripts/package clients
      - name: Run the demo from each tarball
        working-directory: ${{ runner.temp }}
        timeout-minutes: 5
        run: |
          for tarball in "$GITHUB_WORKSPACE"/dist/sendoff-[0-9]*.tar.gz; do
            cd "$(mktemp -d)"
            tar -xzf "$tarball" --strip-components 1
            ./sendoff up --data demo --port 0 &
            until [ -s demo/delivered.jsonl ]; do kill -0 $!; sleep 1; done
            kill -TERM $!
            wait $!
            ./sendoff verify --data demo
          done
      # Every runner builds these, and merging files of the same name can corrupt them.
      - if: ${{ !matrix.clients }}
        run: rm dist/SHA256SUMS dist/sendoff-cli-[0-9]*.tgz
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  publish:
    needs: [version, test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - name: Package the chart and list the checksums
        run: |
          # Image names must be lower case.
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          echo "IMAGE=$image" >>"$GITHUB_ENV"
          sed -i "s|^  repository: \"\"|  repository: $image|" deploy/helm/sendoff/values.yaml
          helm package deploy/helm/sendoff --version "$VERSION" --app-version "$VERSION"
          # The TypeScript client's package has the name that Helm chose.
          mv "sendoff-$VERSION.tgz" "dist/sendoff-chart-$VERSION.tgz"
          cd dist
          rm SHA256SUMS
          sha256sum -- * >../SHA256SUMS
          mv ../SHA256SUMS .
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - if: github.event_name == 'push'
        uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - uses: docker/build-push-action@v7
        with:
          context: dist
          file: deploy/Dockerfile
          platforms: linux/amd64,linux/arm64
          tags: ${{ env.IMAGE }}:${{ env.VERSION }}
          labels: org.opencontainers.image.source=${{ github.server_url }}/${{ github.repository }}
          push: ${{ github.event_name == 'push' }}
      - if: github.event_name == 'push'
        name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          options=(--verify-tag --title "Sendoff $VERSION")
          [[ $VERSION != *-* ]] || options+=(--prerelease)
          notes="See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/v$VERSION/CHANGELOG.md). Image: \`$IMAGE:$VERSION\`."
          gh release create "v$VERSION" "${options[@]}" --notes "$notes" dist/*
