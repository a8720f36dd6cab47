package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"syscall"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
)

// The figures of the scenario pulls.
const (
	pullNode   = "cold pull and start, 44,000 files at 1 Gbit/s"
	pullPython = "cold pull and start, 27,000 files at 1 Gbit/s"
	pullSlowly = "cold pull and start, 50 Mbit/s a connection"
	updateCold = "update of 3 replicas on 3 cold nodes"
	pullMemory = "growth of the daemon during 2 pulls"

	againstCtr = ", against ctr"
)

// The networks of the scenario pulls.
var (
	fastPath        = lab.RegistryPath{HostRate: 1000}
	slowConnections = lab.RegistryPath{HostRate: 1000, ConnectionRate: 50, Delay: 30 * time.Millisecond}
	slowHosts       = lab.RegistryPath{HostRate: 100}
)

func pullRows() map[string]target {
	rows := besideTargets(map[string]float64{pullNode: 0.42, pullPython: 0.42, pullSlowly: 0.33, updateCold: 0.4})
	for _, metric := range []string{pullNode, pullPython} {
		rows[ctrRow(metric)], rows[metric+againstCtr] = none, atMost(0.56)
	}
	rows[skep.row(pullMemory)] = atMost(100)
	return rows
}

func ctrRow(metric string) string { return metric + ", ctr" }

// coldPulls measures images of the usual size on hosts that have none of their layers.
func coldPulls(ctx context.Context, env *environment) error {
	return env.beside(ctx, func(both rivals) []func(context.Context) error {
		return []func(context.Context) error{
			both.inTurn(1, (*rival).start), both.inTurn(1, (*rival).form), both.inTurn(1, (*rival).pushSamples),
			both.inTurn(1, pullOf(pullNode, lab.SampleNode, fastPath)), both[1].pullWithCtr(env, pullNode, lab.SampleNode),
			both.inTurn(1, pullOf(pullPython, lab.SamplePython, fastPath)), both[1].pullWithCtr(env, pullPython, lab.SamplePython),
			both.inTurn(1, pullOf(pullSlowly, lab.SamplePython, slowConnections)),
			both[1].pullMemory, both.inTurn(1, (*rival).updateColdNodes),
		}
	})
}

func (r *rival) pushSamples(ctx context.Context) error { return r.Lab.PushSamples(ctx) }

// sample returns the engine's name for a sample of the lab.
func (e *engine) sample(name string) string { return path.Join(path.Dir(e.image), name) }

// markingProgram creates markFile in the directory of its host, which the container has at /mark.
const (
	markFile       = "started"
	markingProgram = `/bin/busybox sh -c ': >/mark/` + markFile + `; trap exit TERM; /bin/busybox sleep 1000000 & wait'`
	markMount      = "--mount type=bind,src=" + lab.HostDir + ",dst=/mark"
)

// timeStart returns the seconds from the call of start until markingProgram runs on a host.
func timeStart(ctx context.Context, on *fleets.Member, start func() error) (float64, error) {
	mark := filepath.Join(on.Dir(), markFile)
	syscall.Sync() // so that no engine syncs the files of an earlier step
	began := time.Now()
	if err := start(); err != nil {
		return 0, err
	}
	err := poll(ctx, electionLimit, statePause, func(context.Context) error { return os.Remove(mark) })
	return time.Since(began).Seconds(), err
}

// createOn is the command that starts markingProgram on a host.
func (r *rival) createOn(on *fleets.Member, service, sample string) string {
	return fmt.Sprintf("service create -d -q --name %s --constraint node.hostname==%s %s %s %s", service, on.Name(), markMount, r.sample(sample), markingProgram)
}

func pullOf(metric, sample string, network lab.RegistryPath) func(*rival, context.Context) error {
	return func(r *rival, ctx context.Context) error {
		on := r.Members[1]
		r.Lab.SetRegistryPath(network)
		took, err := timeStart(ctx, on, func() error { return r.do(ctx, r.createOn(on, "pulled", sample)) })
		if err != nil {
			return err
		}
		r.add(metric, "s", took)
		return r.removeSamples(ctx, "pulled", on)
	}
}

// removeSamples removes services, and then all samples from a host.
func (r *rival) removeSamples(ctx context.Context, services string, from *fleets.Member) error {
	if err := r.do(ctx, "service rm "+services); err != nil {
		return err
	}
	return poll(ctx, electionLimit, 5*commandPause, func(ctx context.Context) error {
		_, err := r.run(ctx, from, fmt.Sprintf("image prune -af && ! %s image ls | grep sample-", r.command))
		return err
	})
}

// pullWithCtr returns the step that does the work of pullOf with containerd's own client, which syncs no files.
func (r *rival) pullWithCtr(env *environment, metric, sample string) func(context.Context) error {
	return func(ctx context.Context) error {
		on, image := r.Members[1], docker.sample(sample)
		const ctr = "ctr -a /run/skep/containerd/containerd.sock "
		took, err := timeStart(ctx, on, func() error {
			_, err := on.Run(ctx, ctr+"image pull --plain-http "+image+" >/dev/null && "+
				ctr+"run -d "+markMount+",options=rbind "+image+" pulled "+markingProgram)
			return err
		})
		if err != nil {
			return err
		}
		progress("  %s: %s s", ctrRow(metric), short(took))
		theirs := figure{value: took, unit: "s"}
		env.recordFigure(ctrRow(metric), theirs)
		env.recordFigure(metric+againstCtr, ratio(r.figures[metric], theirs))
		_, err = on.Run(ctx, ctr+"task rm -f pulled && "+ctr+"container rm pulled && "+ctr+"image rm --sync "+image)
		return err
	}
}

// updateColdNodes measures the command until it exits. Each host has the base layers, and gets the others at 100 Mbit/s.
func (r *rival) updateColdNodes(ctx context.Context) error {
	r.Lab.SetRegistryPath(lab.RegistryPath{})
	if err := r.do(ctx, "service create -q --name rolled --replicas 3 --replicas-max-per-node 1 "+r.sample(lab.SampleBase)+" "+idleSample); err != nil {
		return err
	}
	r.Lab.SetRegistryPath(slowHosts)
	syscall.Sync()
	began := time.Now()
	if err := r.do(ctx, "service update -q --image "+r.sample(lab.SamplePython)+" rolled"); err != nil {
		return err
	}
	r.add(updateCold, "s", time.Since(began).Seconds())
	return nil
}

// idleSample is promptProgram for a sample.
const idleSample = `/bin/busybox sh -c 'trap exit TERM; /bin/busybox sleep 1000000 & wait'`

// pullMemory measures by how much a daemon grows with its first pulls: both large samples at once, through slow connections.
func (r *rival) pullMemory(ctx context.Context) error {
	on := r.Members[2]
	r.Lab.SetRegistryPath(slowConnections)
	process := on.MachinePath(fmt.Sprint("/proc/", on.Daemon().Pid())) + "/"
	before, err := number(process+"status", "VmRSS:")
	if err := errors.Join(err, os.WriteFile(process+"clear_refs", []byte(resetPeak), 0)); err != nil {
		return err
	}
	err = r.do(ctx, r.createOn(on, "node", lab.SampleNode), r.createOn(on, "python", lab.SamplePython))
	if err := errors.Join(err, r.awaitRunning(ctx, "node python", 2)); err != nil {
		return err
	}
	peak, err := number(process+"status", "VmHWM:")
	if err != nil {
		return err
	}
	r.add(pullMemory, "MB", float64(peak-before)*1024/1e6)
	return r.removeSamples(ctx, "node python", on)
}
