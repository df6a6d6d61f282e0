# Zensical's configuration. stage.py copies it beside the pages and adds the navigation.
site_name: Idempotent consumers
docs_dir: pages
site_dir: site
use_directory_urls: false # keeps the paths in <picture> elements valid
theme:
  font: false # with the local copy of Mermaid, the site loads nothing from other hosts
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]
  palette:
    - {media: "(prefers-color-scheme)"} # follow the system, as the pictures do
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
extra_css: [site.css]
extra_javascript: [mermaid.tiny.js]
validation: {invalid_links: true, invalid_link_anchors: true}
markdown_extensions:
  - tables
  - toc: {permalink: true, toc_depth: 3}
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
plugins:
  - search
