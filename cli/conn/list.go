package conn

import (
	"context"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The functions below read lists in pages, because a long list does not fit into one
// message. A manager of commit 5b875d3 ignores the page and returns the whole list.

// Paged is a response that contains one page of a list.
type Paged interface{ GetNextPage() []byte }

// Pages calls read for each page and add for each response. It returns the last response.
func Pages[A Paged](read func(*controlv1.Page) (A, error), add func(A)) (A, error) {
	page := &controlv1.Page{}
	for {
		a, err := read(page)
		if err != nil {
			return a, err
		}
		add(a)
		if len(a.GetNextPage()) == 0 {
			return a, nil
		}
		page = &controlv1.Page{After: a.GetNextPage()}
	}
}

// ListNodes returns the nodes that match the filter, and the clock of the manager that
// answered.
func ListNodes(ctx context.Context, c *Conn, filter *controlv1.Filter) (nodes []*controlv1.NodeView, clock int64, err error) {
	last, err := Pages(func(page *controlv1.Page) (*controlv1.ListNodesResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListNodes, &controlv1.ListNodesRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListNodesResponse) { nodes = append(nodes, a.GetNodes()...) })
	return nodes, last.GetClock(), err
}

// ListServices returns the services that match the filter.
func ListServices(ctx context.Context, c *Conn, filter *controlv1.Filter) (services []*controlv1.ServiceView, err error) {
	_, err = filteredPages(filter, func(filter *controlv1.Filter, page *controlv1.Page) (*controlv1.ListServicesResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListServices, &controlv1.ListServicesRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListServicesResponse) { services = append(services, a.GetServices()...) })
	return distinct(filter, services, func(v *controlv1.ServiceView) string { return string(v.GetService().GetId()) }), err
}

// ListNetworks returns the networks that match the filter.
func ListNetworks(ctx context.Context, c *Conn, filter *controlv1.Filter) (networks []*modelv1.Network, err error) {
	_, err = filteredPages(filter, func(filter *controlv1.Filter, page *controlv1.Page) (*controlv1.ListNetworksResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListNetworks, &controlv1.ListNetworksRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListNetworksResponse) { networks = append(networks, a.GetNetworks()...) })
	return distinct(filter, networks, func(n *modelv1.Network) string { return string(n.GetId()) }), err
}

// ListSecrets returns the secrets that match the filter, without their data, and the services that use
// them.
func ListSecrets(ctx context.Context, c *Conn, filter *controlv1.Filter) (secrets []*modelv1.File, users []*controlv1.FileUser, err error) {
	_, err = filteredPages(filter, func(filter *controlv1.Filter, page *controlv1.Page) (*controlv1.ListSecretsResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListSecrets, &controlv1.ListSecretsRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListSecretsResponse) {
		secrets, users = append(secrets, a.GetSecrets()...), append(users, a.GetUsers()...)
	})
	return distinct(filter, secrets, fileKey), distinct(filter, users, fileUserKey), err
}

// ListConfigs returns the configs that match the filter, without their data, and the services that use
// them.
func ListConfigs(ctx context.Context, c *Conn, filter *controlv1.Filter) (configs []*modelv1.File, users []*controlv1.FileUser, err error) {
	_, err = filteredPages(filter, func(filter *controlv1.Filter, page *controlv1.Page) (*controlv1.ListConfigsResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListConfigs, &controlv1.ListConfigsRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListConfigsResponse) {
		configs, users = append(configs, a.GetConfigs()...), append(users, a.GetUsers()...)
	})
	return distinct(filter, configs, fileKey), distinct(filter, users, fileUserKey), err
}

func fileKey(f *modelv1.File) string { return string(f.GetId()) }

func fileUserKey(u *controlv1.FileUser) string { return string(u.GetFile()) + string(u.GetService()) }

// ListVolumes returns the volumes that match the filter, and a warning for each node that has not
// answered.
func ListVolumes(ctx context.Context, c *Conn, filter *controlv1.Filter, sizes bool) (volumes []*controlv1.VolumeView, warnings []string, err error) {
	_, err = filteredPages(filter, func(filter *controlv1.Filter, page *controlv1.Page) (*controlv1.ListVolumesResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListVolumes, &controlv1.ListVolumesRequest{Filter: filter, Page: page, Sizes: sizes})
	}, func(a *controlv1.ListVolumesResponse) {
		volumes, warnings = append(volumes, a.GetVolumes()...), append(warnings, a.GetWarnings()...)
	})
	volumes = distinct(filter, volumes, func(v *controlv1.VolumeView) string { return string(v.GetNode()) + v.GetVolume().GetName() })
	return volumes, distinct(filter, warnings, func(text string) string { return text }), err
}

// ListTasks returns the tasks that match the filter, and the log time of the answer. With pulls,
// the tasks have the progress of their image pulls.
func ListTasks(ctx context.Context, c *Conn, filter *controlv1.Filter, pulls bool) (tasks []*controlv1.TaskView, now int64, err error) {
	last, err := filteredPages(filter, func(filter *controlv1.Filter, page *controlv1.Page) (*controlv1.ListTasksResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListTasks, &controlv1.ListTasksRequest{Filter: filter, Page: page, Pulls: pulls})
	}, func(a *controlv1.ListTasksResponse) { tasks = append(tasks, a.GetTasks()...) })
	return distinct(filter, tasks, func(t *controlv1.TaskView) string { return string(t.GetTask().GetId()) }), last.GetNow(), err
}

// ListUsers returns all pages of users as one answer.
func ListUsers(ctx context.Context, c *Conn) (*controlv1.ListUsersResponse, error) {
	all := &controlv1.ListUsersResponse{}
	_, err := Pages(func(page *controlv1.Page) (*controlv1.ListUsersResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListUsers, &controlv1.ListUsersRequest{Page: page})
	}, func(a *controlv1.ListUsersResponse) { proto.Merge(all, a) })
	return all, err
}

// ListTokens returns all join tokens, and the log time of the answer.
func ListTokens(ctx context.Context, c *Conn) (tokens []*modelv1.JoinToken, now int64, err error) {
	last, err := Pages(func(page *controlv1.Page) (*controlv1.ListTokensResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListTokens, &controlv1.ListTokensRequest{Page: page})
	}, func(a *controlv1.ListTokensResponse) { tokens = append(tokens, a.GetTokens()...) })
	return tokens, last.GetNow(), err
}

// ListTeams returns the teams that the user may see, with their use.
func ListTeams(ctx context.Context, c *Conn) ([]*controlv1.TeamView, error) {
	return listTeams(ctx, c, false)
}

// ListTeamsWithoutUse is ListTeams for callers that need only the settings. The manager then reads no other object.
func ListTeamsWithoutUse(ctx context.Context, c *Conn) ([]*controlv1.TeamView, error) {
	return listTeams(ctx, c, true)
}

func listTeams(ctx context.Context, c *Conn, withoutUse bool) (teams []*controlv1.TeamView, err error) {
	_, err = Pages(func(page *controlv1.Page) (*controlv1.ListTeamsResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListTeams, &controlv1.ListTeamsRequest{After: page.GetAfter(), WithoutUse: withoutUse})
	}, func(a *controlv1.ListTeamsResponse) { teams = append(teams, a.GetTeams()...) })
	return teams, err
}
