package main

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/lab"
)

// The figures of the scenario copies.
const (
	loadTwo      = "image load of 570 MB to 2 nodes"
	copyLargeIn  = "cp of 500 MiB into a task"
	copyLargeOut = "cp of 500 MiB out of a task"
	copyManyIn   = "cp of 10,000 files into a task"
	copyManyOut  = "cp of 10,000 files out of a task"
)

func copyRows() map[string]target {
	return besideTargets(map[string]float64{loadTwo: 0.67, copyLargeIn: 1.43, copyLargeOut: 1.43, copyManyIn: 1.43, copyManyOut: 1.43})
}

// archiveName is the file in the directory of each host with an image from "docker save".
const archiveName = "image.tar"

// copies measures commands that move data. Skep's commands run on the first host, and so pass a manager and the network. Docker's run on
// the hosts that get the data.
func copies(ctx context.Context, env *environment) error {
	return env.beside(ctx, func(both rivals) []func(context.Context) error {
		return []func(context.Context) error{
			both.inTurn(1, (*rival).start), both.inTurn(1, (*rival).form), both.saveSample,
			both.inTurn(1, (*rival).loadImage), both.inTurn(1, (*rival).startCopyTask), both.inTurn(2, (*rival).copyFiles),
		}
	})
}

// saveSample lets Docker write the archive, and gives it to all hosts.
func (rs rivals) saveSample(ctx context.Context) error {
	theirs, image := rs[0], docker.sample(lab.SamplePython)
	if err := theirs.pushSamples(ctx); err != nil {
		return err
	}
	if err := theirs.do(ctx, "pull -q "+image, "save -o "+path.Join(lab.HostDir, archiveName)+" "+image); err != nil {
		return err
	}
	for _, m := range append(rs[1].Members[:1:1], theirs.Members[1:]...) {
		if err := os.Link(filepath.Join(theirs.Members[0].Dir(), archiveName), filepath.Join(m.Dir(), archiveName)); err != nil {
			return err
		}
	}
	return nil
}

// timed adds the duration of work to a figure.
func (r *rival) timed(metric string, work func() error) error {
	syscall.Sync() // so that no engine waits for the files of an earlier step
	began := time.Now()
	err := work()
	r.add(metric, "s", time.Since(began).Seconds())
	return err
}

func (r *rival) loadImage(ctx context.Context) error {
	archive := path.Join(lab.HostDir, archiveName)
	return r.timed(loadTwo, func() error {
		if r.engine == skep {
			return r.do(ctx, "image load --node m2 --node m3 "+archive)
		}
		var loads errgroup.Group
		for _, m := range r.Members[1:] {
			loads.Go(func() error { _, err := r.run(ctx, m, "load -q -i "+archive); return err })
		}
		return loads.Wait()
	})
}

func (r *rival) startCopyTask(ctx context.Context) error {
	if err := r.do(ctx, "service create -d -q --name files --no-resolve-image --constraint node.hostname==m2 "+docker.sample(lab.SamplePython)+" "+idleSample); err != nil {
		return err
	}
	return r.awaitRunning(ctx, "files", 1)
}

// makeFiles writes the sources of the copies to a directory, with the bytes of the archive.
const makeFiles = `mkdir %[1]s && cd %[1]s && cat %[2]s %[2]s | head -c 500M >large &&
	for n in $(seq 100); do mkdir -p many/$n && head -c 400K large | split -b 4K - many/$n/; done`

// copyFiles copies one large file and a tree of small ones in both directions.
func (r *rival) copyFiles(ctx context.Context) (err error) {
	on, task := r.Members[0], "files.1"
	if r.engine == docker {
		on = r.Members[1]
		if task, err = r.run(ctx, on, "ps -q -f name=files"); err != nil {
			return err
		}
	}
	dir := fmt.Sprintf("%s/copies-%d", lab.HostDir, r.figures[copyLargeIn].samples)
	there := task + ":/tmp/" + path.Base(dir)
	if _, err := on.Run(ctx, fmt.Sprintf(makeFiles, dir, path.Join(lab.HostDir, archiveName))); err != nil {
		return err
	}
	for _, c := range []struct{ metric, from, to string }{
		{copyLargeIn, dir + "/large", there + "-large"}, {copyLargeOut, there + "-large", dir + "/large-again"},
		{copyManyIn, dir + "/many", there + "-many"}, {copyManyOut, there + "-many", dir + "/many-again"},
	} {
		if err := r.timed(c.metric, func() error { _, err := r.run(ctx, on, "cp "+c.from+" "+c.to); return err }); err != nil {
			return err
		}
	}
	return nil
}
