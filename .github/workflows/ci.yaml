# The steps only call the repository's scripts. docs/releasing.md describes the jobs.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # Ubuntu's own Chromium is a snap.
  CHROMIUM: /usr/bin/google-chrome

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run

  list-slow-suites:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          suites=$(tests/run --list | awk '$2 == "slow" { print $1 }' | jq --raw-input --null-input --compact-output '[inputs]')
          echo "suites=$suites" >> "$GITHUB_OUTPUT"

  # The suite "advisories" runs cargo-deny.
  slow:
    needs: list-slow-suites
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list-slow-suites.outputs.suites) }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run "$SUITE"
        env:
          SUITE: ${{ matrix.suite }}

  package:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    # The packages need at least the glibc that they are built with.
    container: rust:1.95.0-bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: deploy/package
      - run: rustup target add aarch64-unknown-linux-gnu && deploy/package --target aarch64-unknown-linux-gnu
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package/
          if-no-files-found: error

  # The only job that can write, and it runs none of the repository's code.
  publish:
    needs: [test, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: >-
          gh release create "$GITHUB_REF_NAME" ./* --verify-tag --title "Corten ${GITHUB_REF_NAME#v}"
          --notes "Read $GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md before you upgrade."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
