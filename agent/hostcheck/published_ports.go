package hostcheck

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/hostfirewall"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/portspec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// This file finds what keeps all clients from a published port: the input rules of the host, its kernel, or a process with the port.

// replayModules loads what router.ReplayFault tries.
const replayModules = "modprobe -a nft_dup_ipv4 nft_dup_ipv6 sch_ingress cls_u32 act_mirred"

// PublishedPorts returns the problems of the check "published-ports".
func PublishedPorts(ctx context.Context) []hostreport.Result {
	return hostreport.Problems(check{name: hostreport.PublishedPorts, list: checkPublishedPorts}.try(ctx, Host{}))
}

func checkPublishedPorts(ctx context.Context, _ Host) ([]hostreport.Result, error) {
	if !foreign.HasInputRules(ctx) {
		return nil, nil
	}
	closed, err := hostfirewall.ClosedPublishedPorts(ctx)
	return publishedPortResults(router.ReplayFault(ctx), closed), err
}

// publishedPortResults returns one result for the fault of the kernel, which can be nil, and one for each firewall that closes ports.
func publishedPortResults(kernel error, closed []hostfirewall.Closed) (results []hostreport.Result) {
	if kernel != nil {
		results = append(results, broken("the kernel cannot apply the input rules of the host to published ports, so Skep keeps all of them closed: "+kernel.Error(), replayModules))
	}
	var firewalls []string
	ports, fixes := map[string][]string{}, map[string][]string{}
	for _, c := range closed {
		firewalls, ports[c.Firewall] = append(firewalls, c.Firewall), append(ports[c.Firewall], c.Port.String())
		if c.Fix != "" {
			fixes[c.Firewall] = append(fixes[c.Firewall], c.Fix)
		}
	}
	slices.Sort(firewalls)
	for _, name := range slices.Compact(firewalls) {
		fault := hostfault.ClosedPort{Firewall: name, Port: strings.Join(ports[name], ", ")}
		results = append(results, limited("some published ports", fault.Sentence(), strings.Join(fixes[name], " && ")))
	}
	return results
}

// CheckPorts answers the questions of a manager about ports of this host.
func CheckPorts(ctx context.Context, req *dispatchv1.CheckPortsRequest) (resp *dispatchv1.CheckPortsResponse, err error) {
	resp = &dispatchv1.CheckPortsResponse{Closed: closedAmong(ctx, req.GetClosed())}
	if req.GetProblems() {
		for _, r := range PublishedPorts(ctx) {
			resp.Problems = append(resp.Problems, problemOf(r))
		}
	}
	resp.Listeners, err = router.ListenersAmong(req.GetListened())
	return resp, err
}

// closedAmong leaves out the ports about which it is not sure.
func closedAmong(ctx context.Context, published []*modelv1.PublishedPort) (answers []*dispatchv1.CheckPortsResponse_Closed) {
	if len(published) == 0 || !foreign.HasInputRules(ctx) {
		return nil
	}
	var ports []hostfirewall.Port
	kernel := router.ReplayFault(ctx)
	for i, p := range published {
		ports = append(ports, hostfirewall.Port{Protocol: portspec.Of(p).Protocol(), Number: uint16(p.GetPublished())})
		if kernel != nil && ctx.Err() == nil {
			answers = append(answers, &dispatchv1.CheckPortsResponse_Closed{Port: uint32(i)})
		}
	}
	closed, _ := hostfirewall.ClosedAmong(ctx, ports) // the host check reports the error
	for _, c := range closed {
		answers = append(answers, &dispatchv1.CheckPortsResponse_Closed{
			Port: uint32(slices.Index(ports, c.Port)), Firewall: c.Firewall, UsualCommand: c.Fix == c.Fault().UsualCommand(),
		})
	}
	return answers
}
