name: release

on:
  push:
    tags: ["v*"] # not the tags of the nested modules, such as cmd/rcc/v0.2.0

permissions: {}

jobs:
  archives:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write # for the release and its files
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false # only the last step gets the token
      - uses: actions/setup-go@v7
        with:
          go-version: "1.26"
          check-latest: true
          cache: false # a release takes nothing from other runs
      - run: .ci/release --check "$GITHUB_REF_NAME"
      - run: .ci/archives "$GITHUB_REF_NAME"
      - name: Attach the archives to the tag's release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          TAG: ${{ github.ref_name }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          if gh release view "$TAG" >/dev/null 2>&1; then
            gh release upload "$TAG" dist/* --clobber
          else
            gh release create "$TAG" dist/* --verify-tag --prerelease="$PRERELEASE" \
              --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$TAG/CHANGELOG.md)."
          fi
