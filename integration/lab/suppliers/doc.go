// Package suppliers runs the guides for HTTPS and Vault, and updates behind a proxy, with the real Traefik, lego, Pebble and Vault.
//
// It needs the build tag lab, and the programs that "make test-long-clients" installs. They are large, so containers get
// them by bind mounts, in place of their public images.
package suppliers
