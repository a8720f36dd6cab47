name: deploy
on:
  push:
    branches: [main]
permissions: {}
concurrency: production

jobs:
  deploy:
    runs-on: self-hosted # has ctl, and reaches port 2377 of the managers
    environment: production
    permissions: {id-token: write, contents: read}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - env:
          IMAGE: nginx:alpine # replace it with the image that your build has pushed, by digest
          SKEP_ADDRESS: ${{ vars.SKEP_ADDRESS }}
          XDG_CONFIG_HOME: ${{ runner.temp }} # the key of the login is stored here
        run: |
          ctl login "$SKEP_ADDRESS"
          trap 'ctl logout' EXIT
          ctl stack deploy -c stack.yml shop
