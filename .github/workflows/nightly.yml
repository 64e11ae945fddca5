name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        command:
          - test:all -- --fail-on-skip
          - test:search -- --minutes 180
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/install-tools
      # As root, so that the tests of full disks and power cuts can mount file systems.
      - run: sudo env "PATH=$PATH" npm run ${{ matrix.command }}
