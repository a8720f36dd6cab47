// Package hosts tests Skep on lab hosts with the settings of real servers, such as a strict umask or file systems with noexec.
//
// It needs the build tag lab. Package networks has further tests of firewalls, with several nodes.
package hosts
