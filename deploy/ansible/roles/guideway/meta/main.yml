---
galaxy_info:
  role_name: guideway
  namespace: guideway
  author: Guideway maintainers
  description: Installs, forms, extends, configures and upgrades a Guideway cluster
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
