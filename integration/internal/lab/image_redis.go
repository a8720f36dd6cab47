package lab

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// redisPrograms are programs of Debian's package redis-tools, which starts no server on this machine, with
// their paths in the image. Under the name redis-server, the first one is the database.
var redisPrograms = map[string]string{"redis-check-rdb": "usr/bin/redis-server", "redis-cli": "usr/bin/redis-cli"}

const redisData = "/data"

// redis builds the image of a database: alpine with this machine's Redis and the libraries that it
// needs. As in the public image, the database accepts other containers as clients, and its data is in a volume.
func redis(ctx context.Context) (v1.Image, error) {
	files, err := redisFiles(ctx)
	if err != nil {
		return nil, err
	}
	layer, err := layerOf(append(files, directory(redisData[1:], 0o755, 0)))
	if err != nil {
		return nil, err
	}
	return extend(ctx, func(c *v1.Config) {
		c.Cmd, c.WorkingDir = []string{"redis-server", "--protected-mode", "no"}, redisData
		c.Volumes = map[string]struct{}{redisData: {}}
	}, layer)
}

// library is a path in the output of ldd.
var library = regexp.MustCompile(`(/\S+) \(0x`)

// redisFiles returns copies of files of this machine.
func redisFiles(ctx context.Context) ([]entry, error) {
	names := map[string]string{} // paths in the image, by those on this machine
	for program, name := range redisPrograms {
		path, err := exec.LookPath(program)
		if err != nil {
			return nil, fmt.Errorf("%w; install redis-tools (make deps)", err)
		}
		names[path] = name
	}
	return machinePrograms(ctx, names)
}

// machinePrograms returns copies of programs of this machine and of their libraries. names has the paths in the image, by those on this machine.
func machinePrograms(ctx context.Context, names map[string]string) ([]entry, error) {
	if len(names) == 0 {
		return nil, nil
	}
	ctx, stop := context.WithTimeout(ctx, 10*time.Second)
	defer stop()
	list, err := exec.CommandContext(ctx, "ldd", slices.Collect(maps.Keys(names))...).Output()
	if err != nil {
		return nil, fmt.Errorf("libraries of %s: %w", slices.Sorted(maps.Keys(names)), err)
	}
	for _, found := range library.FindAllSubmatch(list, -1) {
		names[string(found[1])] = string(found[1][1:])
	}
	var entries []entry
	for _, from := range slices.Sorted(maps.Keys(names)) {
		data, err := os.ReadFile(from)
		if err != nil {
			return nil, err
		}
		entries = append(entries, file(names[from], 0o755, string(data)))
	}
	return entries, nil
}
