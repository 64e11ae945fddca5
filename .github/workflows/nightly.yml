name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/install-tools
      # As root, so that the tests of full disks and power cuts can mount file systems.
      - run: sudo env "PATH=$PATH" npm run test:all -- --fail-on-skip
      - if: ${{ !cancelled() }}
        run: sudo env "PATH=$PATH" npm run test:search -- --minutes 180
