# Removes what deploy.yml has created, except the manager.
- hosts: all
  gather_facts: false
  collections: [community.docker]
  tasks:
    - name: stack
      docker_stack: {name: shop, state: absent}
    - name: services
      docker_swarm_service: {name: "{{ item }}", state: absent}
      loop: [plain, web, agent]
    - name: secret
      docker_secret: {name: key, rolling_versions: true, state: absent}
    - name: config
      docker_config: {name: page, rolling_versions: true, state: absent}
    - name: networks
      docker_network: {name: "{{ item }}", state: absent}
      loop: [front, back]
    - name: volume
      docker_volume: {name: data, state: absent}
      register: volume
      until: volume is succeeded # the containers end first
      delay: 1
      retries: 30
    - name: prune
      docker_prune: {containers: true, images: true, networks: true, volumes: true, builder_cache: true}
    - name: worker
      docker_swarm: {docker_host: "{{ worker }}", state: absent}
    - name: down
      docker_node_info: {name: w1}
      register: w1
      until: w1.nodes[0].Status.State == "down"
      delay: 1
      retries: 30
    - name: node
      docker_swarm: {state: remove, node_id: "{{ w1.nodes[0].ID }}"}
