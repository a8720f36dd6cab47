package server

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/logs"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/view"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// The functions in this file drop the errors of calls that the user has not asked for. The page is shown without their
// answers, and it says by itself that a node or the quorum is lost.

// lastOutputLines is the number of lines that are shown of a task that has failed.
const lastOutputLines = 6

func serviceDetails(ctx context.Context, api controlv1.ControlClient, req view.Request) (d view.Details) {
	s := req.Swarm.Service(req.Ref)
	if s == nil {
		return d
	}
	var asking sync.WaitGroup
	asking.Go(func() { d.Findings = explain(ctx, api, s.ID()) })
	if s.GetIdentity() != nil {
		asking.Go(func() {
			resp, _ := api.ListServiceCertificates(ctx, &controlv1.ListServiceCertificatesRequest{Ref: s.ID()})
			d.Certificates = resp.GetCertificates()
		})
	}
	if volumespec.HasNamedVolumes(s.GetTemplate()) {
		asking.Go(func() { d.Volumes = volumesBeside(ctx, api, s) })
	}
	if slices.ContainsFunc(s.GetTemplate().GetContainer().GetMounts(), volumespec.IsCluster) {
		asking.Go(func() { d.ClusterVolumes = clusterVolumes(ctx, api, nil) })
	}
	if failing := s.In(state.Failing); len(failing) > 0 {
		slot := failing[max(0, slices.IndexFunc(failing, isFirstFinding))]
		reader := logs.NewReader([]string{formatter.ID(slot.Failure.GetTask().GetId())}, logs.Query{}, 0, lastOutputLines)
		_, _ = reader.Read(ctx, api, func(lines []logs.Line) { d.LastOutput = append(d.LastOutput, lines...) })
	}
	asking.Wait()
	return d
}

// volumesBeside returns the volumes of the nodes on which a service has tasks with pinned volumes. Other nodes are not
// asked, because the page repeats the request every few seconds.
func volumesBeside(ctx context.Context, api controlv1.ControlClient, s *state.Service) []*controlv1.VolumeView {
	var nodes []string
	for _, slot := range s.Slots {
		if t := slot.Task.GetTask(); len(t.GetVolumes()) > 0 {
			nodes = append(nodes, formatter.ID(t.GetNode()))
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	slices.Sort(nodes)
	resp, _ := api.ListVolumes(ctx, &controlv1.ListVolumesRequest{Filter: &controlv1.Filter{Nodes: slices.Compact(nodes)}})
	return resp.GetVolumes()
}

func nodesDetails(ctx context.Context, api controlv1.ControlClient, _ view.Request) view.Details {
	return view.Details{ClusterVolumes: clusterVolumes(ctx, api, nil)}
}

func clusterVolumes(ctx context.Context, api controlv1.ControlClient, filter *controlv1.Filter) (all []*controlv1.ClusterVolumeView) {
	_, _ = conn.Pages(func(page *controlv1.Page) (*controlv1.ListClusterVolumesResponse, error) {
		return api.ListClusterVolumes(ctx, &controlv1.ListClusterVolumesRequest{Filter: filter, Page: page})
	}, func(resp *controlv1.ListClusterVolumesResponse) { all = append(all, resp.GetVolumes()...) })
	return all
}

// isFirstFinding reports whether the likeliest cause of the trouble of a service is about a slot.
func isFirstFinding(s *state.Slot) bool {
	findings := s.Service.Findings
	return len(findings) > 0 && slices.ContainsFunc(findings[0].GetTasks(), func(id []byte) bool { return bytes.Equal(id, s.Task.GetTask().GetId()) })
}

func nodeDetails(ctx context.Context, api controlv1.ControlClient, req view.Request) (d view.Details) {
	n := req.Swarm.Node(req.Ref)
	if n == nil || req.Swarm.InTeams {
		return d
	}
	id := formatter.ID(n.GetNode().GetId())
	var asking sync.WaitGroup
	asking.Go(func() { d.Findings = explain(ctx, api, id) })
	asking.Go(func() { d.ClusterVolumes = clusterVolumes(ctx, api, &controlv1.Filter{Nodes: []string{id}}) })
	if n.Presence == state.Present {
		d.Network, _ = api.CheckNodeNetwork(ctx, &controlv1.CheckNodeNetworkRequest{Ref: id})
	}
	asking.Wait()
	return d
}

func explain(ctx context.Context, api controlv1.ControlClient, ref string) []*controlv1.Finding {
	resp, _ := api.Explain(ctx, &controlv1.ExplainRequest{Ref: ref})
	return resp.GetFindings()
}

func networkDetails(ctx context.Context, api controlv1.ControlClient, req view.Request) (d view.Details) {
	from, to := req.Swarm.Service(req.Query.Get("from")), req.Swarm.Service(req.Query.Get("to"))
	if from != nil && to != nil && !req.Swarm.InTeams {
		d.Network, d.Err = api.CheckNodeNetwork(ctx, &controlv1.CheckNodeNetworkRequest{From: from.Name, To: to.Name})
	}
	return d
}

func teamDetails(ctx context.Context, api controlv1.ControlClient, _ view.Request) (d view.Details) {
	d.Teams, _ = state.ListTeams(ctx, api)
	return d
}

func securityDetails(ctx context.Context, api controlv1.ControlClient, req view.Request) (d view.Details) {
	if !req.IsAdmin() {
		return d
	}
	var err error
	d.Security, err = checkSwarm(ctx, api, req)
	d.Security.Users = &controlv1.ListUsersResponse{}
	_, usersErr := conn.Pages(func(page *controlv1.Page) (*controlv1.ListUsersResponse, error) {
		return api.ListUsers(ctx, &controlv1.ListUsersRequest{Page: page})
	}, func(resp *controlv1.ListUsersResponse) { proto.Merge(d.Security.Users, resp) })
	_, tokensErr := conn.Pages(func(page *controlv1.Page) (*controlv1.ListTokensResponse, error) {
		return api.ListTokens(ctx, &controlv1.ListTokensRequest{Page: page})
	}, func(resp *controlv1.ListTokensResponse) {
		d.Security.Tokens = append(d.Security.Tokens, resp.GetTokens()...)
	})
	d.Err = cmp.Or(err, usersErr, tokensErr) // a part would look safer than the whole
	return d
}

const (
	// maxQuickTasks is the number of tasks up to which each refresh runs all checks. Beyond it, the advisory checks can take
	// seconds. The page then begins without them, and repeats them only after advisoryPause.
	maxQuickTasks = 1000
	advisoryPause = 5 * time.Minute
)

// checkSwarm returns the results of the checks. req has those of the last refresh, if there was one.
func checkSwarm(ctx context.Context, api controlv1.ControlClient, req view.Request) (d view.SecurityDetails, err error) {
	tasks := 0
	for _, s := range req.Swarm.Services {
		tasks += len(s.Slots)
	}
	last, isLarge := req.Details.Security, tasks > maxQuickTasks
	isDue := last.Checks != nil && (last.AdvisoryAt == 0 || req.Swarm.Since(last.AdvisoryAt) >= advisoryPause)
	if !isLarge || isDue {
		resp, err := api.CheckSwarm(ctx, &controlv1.CheckSwarmRequest{Advisory: formatter.AdvisoryChecks()})
		return view.SecurityDetails{Checks: resp.GetChecks(), AdvisoryAt: req.Swarm.Now}, err
	}
	resp, err := api.CheckSwarm(ctx, &controlv1.CheckSwarmRequest{})
	if err != nil {
		return d, err
	}
	kept := state.Where(last.Checks, func(c *controlv1.SwarmCheck) bool { return slices.Contains(formatter.AdvisoryChecks(), c.GetName()) })
	d = view.SecurityDetails{Checks: slices.Concat(resp.GetChecks(), kept), AdvisoryAt: last.AdvisoryAt, AdvisoryIsKept: len(kept) > 0}
	slices.SortStableFunc(d.Checks, func(a, b *controlv1.SwarmCheck) int { return cmp.Compare(b.GetSeverity(), a.GetSeverity()) })
	return d, nil
}

// readHistory asks the leader for the deployments of a stack, or for the one with req.Number. Without an answer, the last one stays.
func readHistory(ctx context.Context, api controlv1.ControlClient, req view.Request) view.History {
	last := req.Details.History
	if req.Swarm.Contact != state.Live { // the call would wait for a leader
		return last
	}
	resp, err := api.GetStackHistory(ctx, &controlv1.GetStackHistoryRequest{Stack: req.Ref, Number: req.Number})
	switch {
	case err == nil:
		return view.History{Deployments: resp.GetDeployments(), IsRead: true}
	case ctx.Err() != nil, last.IsRead && conn.Retryable(err):
		return last
	}
	return view.History{Err: err}
}

// historyVersion changes when a deployment of a stack begins or ends, and when the leader is back.
func historyVersion(req view.Request) string {
	d := req.Swarm.Deployment(req.Ref)
	return fmt.Sprintf("%x %v %v", d.GetId(), d.GetState(), req.Swarm.Contact)
}

func deploymentDetails(ctx context.Context, api controlv1.ControlClient, req view.Request) (d view.Details) {
	if req.Number != 0 {
		d.History = readHistory(ctx, api, req)
	}
	return d
}

func stackDetails(ctx context.Context, api controlv1.ControlClient, req view.Request) (d view.Details) {
	var asking sync.WaitGroup
	var history view.History
	asking.Go(func() { history = readHistory(ctx, api, req) })
	d.ClusterVolumes = clusterVolumes(ctx, api, nil)
	_, _ = conn.Pages(func(page *controlv1.Page) (*controlv1.ListSecretsResponse, error) {
		return api.ListSecrets(ctx, &controlv1.ListSecretsRequest{Page: page})
	}, func(resp *controlv1.ListSecretsResponse) {
		d.Files, d.Users = append(d.Files, resp.GetSecrets()...), append(d.Users, resp.GetUsers()...)
	})
	_, _ = conn.Pages(func(page *controlv1.Page) (*controlv1.ListConfigsResponse, error) {
		return api.ListConfigs(ctx, &controlv1.ListConfigsRequest{Page: page})
	}, func(resp *controlv1.ListConfigsResponse) {
		d.Files, d.Users = append(d.Files, resp.GetConfigs()...), append(d.Users, resp.GetUsers()...)
	})
	_, _ = conn.Pages(func(page *controlv1.Page) (*controlv1.ListVolumesResponse, error) {
		return api.ListVolumes(ctx, &controlv1.ListVolumesRequest{Page: page, Sizes: true})
	}, func(resp *controlv1.ListVolumesResponse) { d.Volumes = append(d.Volumes, resp.GetVolumes()...) })
	asking.Wait()
	d.History = history
	return d
}
