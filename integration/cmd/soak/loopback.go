package main

import (
	"context"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// loopbackTrials returns the faults in which an update replaces the only replica of a service with one that listens only on loopback.
// The update and the health check have their default settings, so the old task stops first. The trial ends with the removal of the service.
func loopbackTrials() []trial {
	lone := []webTarget{loneService}
	return []trial{
		{name: "release on loopback: refused", victims: anyMember, staged: lone, inject: releaseOnLoopback(""), expect: onLoopback("SkepServiceDown"), inContact: true},
		{
			name: "release on loopback: allowed", victims: anyMember, staged: lone, inject: releaseOnLoopback("--health-allow-loopback"),
			expect: onLoopback("SkepServiceOnLoopback"), inContact: true,
		},
	}
}

func releaseOnLoopback(flags string) injector {
	return func(n *nemesis, ctx context.Context, _ []*cluster.Member) (func(context.Context) error, error) {
		return nil, n.ctl(ctx, "service update --detach "+cluster.ListenOnLoopback+" "+flags+" "+loneService.name)
	}
}

func onLoopback(alert string) func([]*cluster.Member) expectation {
	return func([]*cluster.Member) expectation {
		return expectation{Cause: loneService.name + ".*answers only on loopback", Alert: alert + " service=" + loneService.name, Stays: allServices()}
	}
}
