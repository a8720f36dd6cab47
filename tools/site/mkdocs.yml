# The site of the manual, which "make docs" builds. hooks.py takes the navigation from docs/README.md.
site_name: Skep
site_description: The manual of Skep, a container orchestrator for Linux
docs_dir: ../../docs
site_dir: ../../bin/site
strict: true
# The pages then also open from the disk, without a web server.
use_directory_urls: false
hooks:
  - hooks.py
extra:
  generator: false
  # Links from the manual to other files of the repository lead here.
  source_url: https://github.com/skep-project/skep/blob/main/
theme:
  name: material
  font: false # the site loads nothing from other servers
  features:
    - navigation.top
    - search.highlight
  palette:
    - media: '(prefers-color-scheme: light)'
      scheme: default
      primary: teal
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: '(prefers-color-scheme: dark)'
      scheme: slate
      primary: teal
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences # fenced code inside list items
  - sane_lists # a numbered list continues after a heading
  - toc:
      permalink: true
      toc_depth: 3
