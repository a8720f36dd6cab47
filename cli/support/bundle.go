package support

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/report"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxExplained limits the nodes and services that the managers explain. missing.txt counts the others.
const maxExplained = 500

// A file is a part of the archive.
type file struct{ name, text string }

// A bundle collects the files of the archive.
type bundle struct {
	api *conn.Conn
	// limit is the time for each part.
	limit, since time.Duration

	// mask has all settings before the first file is added.
	mask report.Mask
	// knowsSettings is true if mask has the settings of the whole swarm.
	knowsSettings bool
	// knownErrors has the errors of the tasks whose settings mask has.
	knownErrors map[string]bool

	files   []file
	missing []string

	daemon   *localv1.InfoResponse // nil for a remote manager, and if none answers
	nodes    []*controlv1.NodeView
	services []*controlv1.ServiceView
	volumes  []*controlv1.ClusterVolumeView
}

// collect reads all parts. It returns an error only if ctx ends.
func (b *bundle) collect(ctx context.Context, nodes []string) error {
	b.add("version.txt", fmt.Sprintf("ctl %s %s/%s\nsaved at %s\n", version.Version, runtime.GOOS, runtime.GOARCH, b.api.Streams().Now().UTC().Format(time.RFC3339)))
	who, _ := b.api.Context()
	if who == nil {
		b.try(ctx, "daemon.json", func(ctx context.Context) (err error) {
			b.daemon, err = conn.CallLocal(ctx, b.api, localv1.LocalClient.Info, &localv1.InfoRequest{})
			return err
		})
	}
	if who != nil || b.daemon != nil {
		b.addSwarm(ctx)
	}
	if b.daemon != nil {
		b.addJSON("daemon.json", listed(b.daemon.ProtoReflect(), b.mask.Apply))
	}
	if who == nil && runtime.GOOS == "linux" {
		b.addThisHost(ctx)
	}
	b.addNodes(ctx, nodes)
	for i, text := range b.missing {
		b.missing[i] = b.mask.Apply(text)
	}
	if len(b.missing) > 0 {
		b.add("missing.txt", strings.Join(b.missing, "\n")+"\n")
	}
	return ctx.Err()
}

func (b *bundle) add(name, text string) { b.files = append(b.files, file{name, text}) }

func (b *bundle) addJSON(name string, value any) {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		b.lacks(name, err)
		return
	}
	b.add(name, string(text)+"\n")
}

// addList adds the listed fields of objects.
func addList[M proto.Message](b *bundle, name string, objects []M) {
	out := []any{}
	for _, m := range objects {
		out = append(out, listed(m.ProtoReflect(), b.message))
	}
	b.addJSON(name, out)
}

// lacks records why a part is missing or incomplete.
func (b *bundle) lacks(part string, err error) {
	b.missing = append(b.missing, fmt.Sprintf("%s: %v", part, err))
}

// try reads a part within the time limit, and reports whether that worked.
func (b *bundle) try(ctx context.Context, part string, read func(context.Context) error) bool {
	ctx, stop := context.WithTimeout(ctx, b.limit)
	defer stop()
	err := read(ctx)
	if err != nil {
		b.lacks(part, err)
	}
	return err == nil
}

// addSwarm adds what the managers know. Without a quorum, it adds the last state of one manager.
func (b *bundle) addSwarm(ctx context.Context) {
	var cluster *controlv1.GetClusterResponse
	read := func(ctx context.Context) (err error) {
		cluster, err = conn.Read(ctx, b.api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
		return err
	}
	if b.daemon.GetOutOfContact() || !b.try(ctx, "the current state of the swarm", read) {
		ctx = rpc.Stale(ctx)
		if b.daemon != nil && b.daemon.GetRole() != modelv1.Role_ROLE_MANAGER || !b.try(ctx, "the last state of the swarm", read) {
			return
		}
		b.lacks("the state of the swarm", errors.New("no quorum has confirmed it"))
	}
	networks, tasks := b.readLists(ctx)
	b.learnSettings(cluster.GetCluster(), networks)
	b.learnOldErrors(tasks)
	formatter.SortNodes(b.nodes)
	b.addJSON("swarm.json", listed(cluster.ProtoReflect(), b.message))
	addList(b, "nodes.json", b.nodes)
	addList(b, "services.json", b.services)
	addList(b, "tasks.json", tasks)
	addList(b, "networks.json", networks)
	if len(b.volumes) > 0 {
		addList(b, "cluster-volumes.json", b.volumes)
	}
	b.try(ctx, "explain.json", b.addExplanations)
	b.try(ctx, "events.json", func(ctx context.Context) error { return b.addEvents(ctx, cluster.GetLogTimeAhead()) })
}

// readLists reads the objects of the swarm. The tasks come last, so that they show the revisions that were created meanwhile.
func (b *bundle) readLists(ctx context.Context) (networks []*modelv1.Network, tasks []*controlv1.TaskView) {
	before := len(b.missing)
	b.try(ctx, "nodes.json", func(ctx context.Context) (err error) { b.nodes, _, err = conn.ListNodes(ctx, b.api, nil); return err })
	b.try(ctx, "services.json", func(ctx context.Context) (err error) {
		b.services, err = conn.ListServices(ctx, b.api, nil)
		return err
	})
	b.try(ctx, "networks.json", func(ctx context.Context) (err error) { networks, err = conn.ListNetworks(ctx, b.api, nil); return err })
	b.try(ctx, "cluster-volumes.json", func(ctx context.Context) (err error) {
		b.volumes, err = conn.ListClusterVolumes(ctx, b.api, nil)
		return err
	})
	b.try(ctx, "tasks.json", func(ctx context.Context) (err error) {
		tasks, _, err = conn.ListTasks(ctx, b.api, nil, false)
		return err
	})
	if b.knowsSettings = len(b.missing) == before; !b.knowsSettings {
		b.lacks("messages", errors.New("left out, because they can quote settings that are not known"))
	}
	return networks, tasks
}

// addExplanations adds the findings about nodes and services. Services with missing tasks come before the others.
func (b *bundle) addExplanations(ctx context.Context) error {
	var refs, complete []string
	for _, v := range b.services {
		if ref := formatter.ID(v.GetService().GetId()); v.GetRunning() < servicestatus.DesiredTasks(v) {
			refs = append(refs, ref)
		} else {
			complete = append(complete, ref)
		}
	}
	for _, v := range b.nodes {
		refs = append(refs, formatter.ID(v.GetNode().GetId()))
	}
	refs = append(refs, complete...)
	var found []*controlv1.ExplainResponse
	defer func() { addList(b, "explain.json", found) }()
	for i, ref := range refs {
		if i == maxExplained {
			return fmt.Errorf("%d more nodes and services are not explained", len(refs)-i)
		}
		resp, err := conn.Read(ctx, b.api, controlv1.ControlClient.Explain, &controlv1.ExplainRequest{Ref: ref})
		if err != nil {
			return err
		}
		if len(resp.GetFindings()) > 0 {
			found = append(found, resp)
		}
	}
	return nil
}

// addEvents adds the events that the manager still has. Log time is ahead of the clock by the given nanoseconds.
func (b *bundle) addEvents(ctx context.Context, ahead int64) error {
	now := b.api.Streams().Now()
	req := &controlv1.WatchEventsRequest{Since: max(1, now.Add(-b.since).UnixNano()), Until: now.UnixNano() + ahead}
	stream, err := conn.Watch(ctx, b.api, controlv1.ControlClient.WatchEvents, req, nil)
	if err != nil {
		return err
	}
	var events []*controlv1.WatchEventsResponse
	defer func() { b.addEventList(events) }()
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if len(m.GetEvents()) > 0 {
			events = append(events, m)
		}
	}
}

// addEventList adds events. They outlast tasks and services, so the error of a task can quote settings that are gone.
func (b *bundle) addEventList(events []*controlv1.WatchEventsResponse) {
	for _, m := range events {
		for _, e := range m.GetEvents() {
			if e.GetType() == "task" && e.GetAction() != "pending" { // a pending task has a reason of the scheduler
				b.learnError(e.GetReason())
			}
		}
	}
	addList(b, "events.json", events)
}
