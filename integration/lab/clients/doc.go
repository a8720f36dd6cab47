// Package clients runs programs that were written for Docker, unmodified, against a swarm on lab hosts: Ansible with
// community.docker, Docker's library for Python, dockerode and the Docker collector of netdata. The files in testdata use
// them as their users do. For Portainer, it runs the commands of docs/how-to/portainer.md and sends Portainer's requests.
// It runs docs/how-to/teams.md with the docker command, and with Traefik's provider from the directory SKEP_CLIENTS.
//
// It needs the build tag lab, and its tests are long. The programs of Debian are unpacked on the lab hosts only. SKEP_DOCKERODE is the
// directory in which npm has installed tools/dockerclients/dockerode, and SKEP_DOCKER the path of the docker command, if it is
// not in PATH.
package clients
