// Package packaging contains the files that the Debian package and "ctl install" have in common.
package packaging

import _ "embed" // for the files

var (
	// Unit is the systemd unit, for the program /usr/bin/ctl.
	//
	//go:embed skep.service
	Unit string
	// Default is the first content of /etc/default/skep.
	//
	//go:embed deb/default
	Default string
	// StopScript ends the daemon, the containers and all that outlives them, if its argument is "remove". The variable
	// SKEP_PROGRAM is the path of ctl.
	//
	//go:embed deb/prerm
	StopScript string
	// Alerts contains the alerting rules for Prometheus.
	//
	//go:embed alerts.yml
	Alerts string
	// Dashboard is the dashboard for Grafana.
	//
	//go:embed dashboard.json
	Dashboard string
)
