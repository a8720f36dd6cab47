// Package machine tests "ctl machine" on lab hosts with OpenSSH's client and server. A script stands in for systemd.
package machine
