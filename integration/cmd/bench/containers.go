package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	runc "github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/contrib/seccomp"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/containerd/platforms"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// containers starts real containers through the swarm. For comparison, it starts the same
// number directly through containerd, with the same image, hosts and concurrency.
func containers(ctx context.Context, env *environment) error {
	cc, err := env.hosts.Members[0].Dial()
	if err != nil {
		return err
	}
	defer cc.Close()
	c := controlv1.NewControlClient(cc)
	// The first containers pull the image and warm up the hosts.
	workers := env.hosts.Others(env.hosts.Members[0])
	if _, _, err := started(ctx, c, "first", len(workers)); err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	ours, down, err := started(ctx, c, "many", env.replicas)
	if err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	env.record("all running", "s", plain, ours.Seconds())
	env.record("scaled to 0", "s", plain, down.Seconds())
	theirs, theirOne, err := throughClients(ctx, workers, env.replicas/len(workers))
	if err != nil {
		return err
	}
	env.record("containerd's own client", "s", plain, theirs.Seconds())
	env.record("against containerd's own client", "×", plain, ours.Seconds()/theirs.Seconds())
	ourOne, err := startAmongMany(ctx, c, env.replicas)
	if err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	env.record(oneAmongMany, "s", plain, ourOne.Seconds())
	env.record(oneAmongMany+", containerd's own client", "s", plain, theirOne.Seconds())
	env.record(oneAmongMany+", against containerd's own client", "×", plain, ourOne.Seconds()/theirOne.Seconds())
	return nil
}

// oneAmongMany is the time to start one more container. It is requested when the first of the others runs.
const oneAmongMany = "one more while they start"

// startAmongMany creates a service of n containers, and then one with a single container. It returns the time until that one runs.
func startAmongMany(ctx context.Context, c controlv1.ControlClient, n int) (time.Duration, error) {
	if _, err := startService(ctx, c, "others", n, 1); err != nil {
		return 0, err
	}
	return startService(ctx, c, "one", 1, 1)
}

// startService creates a service of n containers on the workers, and returns the time until some of them run.
func startService(ctx context.Context, c controlv1.ControlClient, name string, n, running int) (time.Duration, error) {
	return createAndAwait(ctx, c, sleepers(name, n), running)
}

// sleepers returns the request for a service of n containers on the workers.
func sleepers(name string, n int) *controlv1.CreateServiceRequest {
	tpl := template("")
	tpl.Container.Args, tpl.Container.StopGracePeriod = []string{"sleep", "1000000"}, int64(time.Second)
	tpl.Placement = &modelv1.Placement{Constraints: []string{"node.role==worker"}}
	return &controlv1.CreateServiceRequest{RequestId: fleets.RequestID(), Spec: spec(name, n), Template: tpl}
}

func createAndAwait(ctx context.Context, c controlv1.ControlClient, req *controlv1.CreateServiceRequest, running int) (time.Duration, error) {
	began := time.Now()
	if _, err := c.CreateService(ctx, req); err != nil {
		return 0, err
	}
	return untilAt(ctx, c, req.GetSpec().GetName(), began, func(v *controlv1.ServiceView) bool { return v.GetRunning() >= uint64(running) }) //nolint:gosec // not negative
}

// started creates a service of n containers on the workers and removes it.
func started(ctx context.Context, c controlv1.ControlClient, name string, n int) (up, down time.Duration, err error) {
	if up, err = startService(ctx, c, name, n, n); err != nil {
		return 0, 0, err
	}
	began := time.Now()
	err = removeLastService(ctx, c, name)
	return up, time.Since(began), err
}

// removeLastService removes a service, and waits until the swarm has none.
func removeLastService(ctx context.Context, c controlv1.ControlClient, name string) error {
	if _, err := c.RemoveService(ctx, &controlv1.RemoveServiceRequest{RequestId: fleets.RequestID(), Ref: name}); err != nil {
		return err
	}
	return fleets.Until(ctx, 2*time.Minute, func(ctx context.Context) error {
		resp, err := c.ListServices(ctx, &controlv1.ListServicesRequest{})
		if err == nil && len(resp.GetServices()) > 0 {
			err = fmt.Errorf("service %s is still there", name)
		}
		return err
	})
}

// throughClients starts n containers at once on each host through its containerd, twice. It returns the time until all run,
// and the time for one more container in the second round.
func throughClients(ctx context.Context, on []*fleets.Member, n int) (all, one time.Duration, err error) {
	ctx = namespaces.WithNamespace(ctx, "skep-bench")
	var hosts []*bare
	for _, m := range on {
		b, fault := newBare(ctx, m)
		if fault != nil {
			return 0, 0, fmt.Errorf("%s: %w", m.Name(), fault)
		}
		defer func() { err = errors.Join(err, b.client.Close()) }()
		hosts = append(hosts, b)
	}
	if all, err = startBare(ctx, hosts, n, func() error { return nil }); err != nil {
		return 0, 0, err
	}
	_, err = startBare(ctx, hosts, n, func() error {
		began := time.Now()
		err := hosts[0].start(ctx, n)
		one = time.Since(began)
		return err
	})
	return all, one, errors.Join(err, hosts[0].remove(ctx, n))
}

// startBare starts n containers at once on each host, and removes them when all run. It returns the time until then. The first
// container that runs calls first.
func startBare(ctx context.Context, hosts []*bare, n int, first func() error) (time.Duration, error) {
	g, gctx := errgroup.WithContext(ctx)
	began, once := time.Now(), sync.OnceValue(first)
	for _, b := range hosts {
		for i := range n {
			g.Go(func() error {
				if err := b.start(gctx, i); err != nil {
					return err
				}
				return once()
			})
		}
	}
	err := g.Wait()
	took := time.Since(began)
	for _, b := range hosts {
		for i := range n {
			err = errors.Join(err, b.remove(ctx, i))
		}
	}
	return took, err
}

// A bare is a host's containerd, used without an agent.
type bare struct {
	client *client.Client
	image  client.Image
	// snapshotter is the one that the agent uses on this host.
	snapshotter string
}

func newBare(ctx context.Context, m *fleets.Member) (*bare, error) {
	socket := m.MachinePath("/run/skep/containerd/containerd.sock")
	c, err := client.New(socket, client.WithTimeout(waitTimeout), client.WithExtraDialOpts([]grpc.DialOption{}))
	if err != nil {
		return nil, err
	}
	ours, err := c.ListImages(namespaces.WithNamespace(ctx, "skep"))
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	for _, img := range ours {
		if strings.Contains(img.Name(), "alpine") {
			b := &bare{client: c, snapshotter: "overlayfs"}
			return b, b.take(ctx, img)
		}
	}
	return nil, errors.Join(errors.New("the agent has no alpine image"), c.Close())
}

// take copies the agent's image into this namespace and unpacks it, because containerd's
// namespaces do not share images.
func (b *bare) take(ctx context.Context, img client.Image) error {
	r, w := io.Pipe()
	go func() {
		from := namespaces.WithNamespace(ctx, "skep")
		w.CloseWithError(b.client.Export(from, w, archive.WithPlatform(platforms.Default()), archive.WithImage(b.client.ImageService(), img.Name())))
	}()
	taken, err := b.client.Import(ctx, r, client.WithImportPlatform(platforms.Default()))
	if err = errors.Join(err, r.Close()); err != nil {
		return fmt.Errorf("copy the agent's image: %w", err)
	}
	b.image = client.NewImage(b.client, taken[0])
	if err := b.image.Unpack(ctx, b.snapshotter); err != nil {
		b.snapshotter = "native" // like the agent, where overlayfs does not work
		return b.image.Unpack(ctx, b.snapshotter)
	}
	return nil
}

func name(i int) string { return fmt.Sprintf("bare-%d", i) }

// start creates and starts one container as the agent would.
func (b *bare) start(ctx context.Context, i int) error {
	c, err := b.client.NewContainer(ctx, name(i),
		client.WithSnapshotter(b.snapshotter), client.WithNewSnapshot(name(i), b.image), client.WithImage(b.image),
		client.WithRuntime("io.containerd.runc.v2", &runc.Options{}),
		client.WithNewSpec(oci.WithDefaultUnixDevices, oci.WithDefaultPathEnv, oci.WithProcessArgs("sleep", "1000000"),
			oci.WithHostNamespace(specs.NetworkNamespace), oci.WithCgroup("/skep/"+name(i)), oci.WithNoNewPrivileges,
			seccomp.WithDefaultProfile()))
	if err != nil {
		return err
	}
	task, err := c.NewTask(ctx, cio.NullIO)
	if err != nil {
		return err
	}
	return task.Start(ctx)
}

// remove stops and removes one container.
func (b *bare) remove(ctx context.Context, i int) error {
	c, err := b.client.LoadContainer(ctx, name(i))
	if err != nil {
		return err
	}
	task, err := c.Task(ctx, nil)
	if err == nil {
		_, err = task.Delete(ctx, client.WithProcessKill)
	}
	return errors.Join(err, c.Delete(ctx, client.WithSnapshotCleanup))
}
