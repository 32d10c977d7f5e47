# Builds, signs and deploys the project in this repository. Copy it to .github/workflows.
name: Deploy

on:
  push:
    branches: [main]

permissions:
  contents: read

concurrency: deploy

jobs:
  deploy:
    runs-on: ubuntu-24.04
    environment: production
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      - name: Install Wattle
        env:
          URL: ${{ vars.WATTLE_ARCHIVE_URL }}
          SHA256: ${{ vars.WATTLE_ARCHIVE_SHA256 }}
        run: |
          cd "$RUNNER_TEMP"
          curl --fail --silent --show-error --location --output wattle.tar.gz "$URL"
          echo "$SHA256  wattle.tar.gz" | sha256sum --check
          tar --extract --file wattle.tar.gz --strip-components 1
          echo "$PWD/bin" >>"$GITHUB_PATH"

      # A separate step, so that build scripts don't get the keys in their environment.
      - name: Build
        run: |
          rustup target add wasm32-wasip2
          wattle component build

      - name: Sign and deploy
        env:
          MESH: ${{ vars.WATTLE_MESH }}
          WATTLE_NODE: ${{ vars.WATTLE_NODE }}
          OPERATOR_KEY: ${{ secrets.WATTLE_OPERATOR_KEY }}
          PUBLISHER_KEY: ${{ secrets.WATTLE_PUBLISHER_KEY }}
        run: |
          umask 077
          keys=$(mktemp -d "$RUNNER_TEMP/keys.XXXXXX")
          trap 'rm -r "$keys"' EXIT
          printenv OPERATOR_KEY >"$keys/operator.key"
          printenv PUBLISHER_KEY >"$keys/publisher.key"
          export WATTLE_OPERATOR_KEY="$keys/operator.key"
          wattle access token --mesh "$MESH" --for 30m --out "$keys/token"
          wattle deploy --no-build --key "$keys/publisher.key" --token "$keys/token"
