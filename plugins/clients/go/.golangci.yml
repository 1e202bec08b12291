version: "2"
linters:
  enable: [lll, revive]
  settings:
    lll:
      line-length: 100
