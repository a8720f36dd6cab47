// Package windows tests ctl for Windows under Wine, with a swarm on lab hosts.
package windows
