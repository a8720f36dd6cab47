// Package lab runs several hosts on one machine, to test a cluster under power cuts,
// network faults and disk faults.
//
// Package cli/lab/hosts makes the hosts and their bridge. This package owns the faults of networks,
// disks, clocks and the container runtime, and a registry on the bridge. It serves library/alpine, built from the machine's static busybox.
// PushImages adds real programs: nginx and postgres, made from Debian packages, and redis. StartStorage adds a CSI driver.
//
// The package runs commands on hosts, causes faults and returns results. It needs root and Linux.
//
// A program that uses the package calls Init first in main or TestMain, because the
// hosts' inits are the same program, started again.
package lab
