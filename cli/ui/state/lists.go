package state

import (
	"context"
	"maps"
	"slices"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// lists are the objects that change with events.
type lists struct {
	cluster  *modelv1.Cluster // nil before the first read
	services []*controlv1.ServiceView
	tasks    []*controlv1.TaskView
	networks []*modelv1.Network
	teams    []*controlv1.TeamView
	rotation *controlv1.RotationView // nil unless the root is being rotated
	// logTimeAhead is the difference between log time and the clock of the manager.
	logTimeAhead int64
}

// maxChanged limits the services that are read one by one. If more have changed, all are read.
const maxChanged = 100

// changes states which part of the lists is outdated.
type changes struct {
	all      bool
	services map[string]bool // by id
}

func (c *changes) addService(id []byte) {
	if c.services == nil {
		c.services = map[string]bool{}
	}
	c.services[string(id)] = true
}

// refreshed returns the lists after the changes, and the number of tasks that the manager has sent.
func (l lists) refreshed(ctx context.Context, api controlv1.ControlClient, c changes) (next lists, read int, err error) {
	if c.all || len(c.services) > maxChanged {
		next, err = readLists(ctx, api)
		return next, len(next.tasks), err
	}
	filter := &controlv1.Filter{}
	for _, id := range slices.Sorted(maps.Keys(c.services)) {
		filter.Ids = append(filter.Ids, formatter.ID([]byte(id)))
	}
	services, err := listServices(ctx, api, filter)
	if err != nil {
		return l, 0, err
	}
	var tasks []*controlv1.TaskView
	if len(services) > 0 { // an empty filter would select all tasks
		if tasks, err = listTasks(ctx, api, tasksOf(services), false); err != nil {
			return l, 0, err
		}
	}
	l.services = append(Where(l.services, func(v *controlv1.ServiceView) bool { return !c.services[string(v.GetService().GetId())] }), services...)
	l.tasks = append(Where(l.tasks, func(t *controlv1.TaskView) bool { return !c.services[string(t.GetTask().GetService())] }), tasks...)
	return l, len(tasks), nil
}

func tasksOf(services []*controlv1.ServiceView) *controlv1.Filter {
	filter := &controlv1.Filter{}
	for _, v := range services {
		filter.Services = append(filter.Services, formatter.ID(v.GetService().GetId()))
	}
	return filter
}

func readLists(ctx context.Context, api controlv1.ControlClient) (l lists, err error) {
	cluster, err := api.GetCluster(ctx, &controlv1.GetClusterRequest{})
	if err != nil {
		return l, err
	}
	l.cluster, l.logTimeAhead = cluster.GetCluster(), cluster.GetLogTimeAhead()
	if l.cluster.GetRoot().GetRotation() != nil {
		root, err := api.GetRoot(ctx, &controlv1.GetRootRequest{})
		if err != nil {
			return l, err
		}
		l.rotation = root.GetRoot().GetRotation()
	}
	if l.services, err = listServices(ctx, api, nil); err != nil {
		return l, err
	}
	if l.tasks, err = listTasks(ctx, api, nil, false); err != nil {
		return l, err
	}
	if l.teams, err = ListTeams(ctx, api); err != nil {
		return l, err
	}
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListNetworksResponse, error) {
		return api.ListNetworks(ctx, &controlv1.ListNetworksRequest{Page: page})
	}, func(resp *controlv1.ListNetworksResponse) { l.networks = append(l.networks, resp.GetNetworks()...) })
	return l, err
}

func listServices(ctx context.Context, api controlv1.ControlClient, filter *controlv1.Filter) (services []*controlv1.ServiceView, err error) {
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListServicesResponse, error) {
		return api.ListServices(ctx, &controlv1.ListServicesRequest{Filter: filter, Page: page})
	}, func(resp *controlv1.ListServicesResponse) { services = append(services, resp.GetServices()...) })
	return services, err
}

func listTasks(ctx context.Context, api controlv1.ControlClient, filter *controlv1.Filter, pulls bool) (tasks []*controlv1.TaskView, err error) {
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListTasksResponse, error) {
		return api.ListTasks(ctx, &controlv1.ListTasksRequest{Filter: filter, Page: page, Pulls: pulls})
	}, func(resp *controlv1.ListTasksResponse) { tasks = append(tasks, resp.GetTasks()...) })
	return tasks, err
}

// ListTeams returns the teams that the user may see, sorted by name.
func ListTeams(ctx context.Context, api controlv1.ControlClient) (teams []*controlv1.TeamView, err error) {
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListTeamsResponse, error) {
		return api.ListTeams(ctx, &controlv1.ListTeamsRequest{After: page.GetAfter()})
	}, func(resp *controlv1.ListTeamsResponse) { teams = append(teams, resp.GetTeams()...) })
	if err != nil {
		return nil, err
	}
	slices.SortFunc(teams, func(a, b *controlv1.TeamView) int {
		return natural.Compare(a.GetTeam().GetSpec().GetName(), b.GetTeam().GetSpec().GetName())
	})
	return teams, nil
}
