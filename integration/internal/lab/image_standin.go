package lab

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// standInScript is the program in the image of a stand-in. As the program of a container it runs until it gets a
// signal. If others start it, for example as a health check, it succeeds.
const standInScript = `#!/bin/busybox sh
[ $$ = 1 ] || [ $PPID = 1 ] || exit 0
trap 'exit 0' HUP INT QUIT TERM USR1 USR2 WINCH
while :; do /bin/busybox sleep 86400 & wait; done
`

// standInNames are the programs that stack files often start, besides that of the image.
var standInNames = []string{"sh", "bash", "curl", "wget", "docker-entrypoint.sh", "pg_isready", "mysqladmin", "redis-cli"}

// standIn builds the image alpine with programs that do nothing. Those of alpine are still there, in /bin.
func standIn(ctx context.Context) (v1.Image, error) {
	entries := []entry{
		file("etc/passwd", 0o644, passwd+"www-data:x:33:33:www-data:/srv:/bin/false\n"),
		file("etc/group", 0o644, group+"www-data:x:33:\n"),
		directory("usr/local", 0o755, 0), directory("usr/local/sbin", 0o755, 0), file("usr/local/sbin/stand-in", 0o755, standInScript),
	}
	for _, name := range standInNames {
		entries = append(entries, link("usr/local/sbin/"+name, "stand-in"))
	}
	layer, err := layerOf(entries)
	if err != nil {
		return nil, err
	}
	return extend(ctx, func(c *v1.Config) { c.Entrypoint, c.Cmd = []string{"stand-in"}, nil }, layer)
}

// StartStandInRegistry starts another registry, registry.lab:5002, over plain HTTP. It has every image: a small one whose
// program does nothing, under any name and tag. The hosts' containerd has no configuration for it.
func (l *Lab) StartStandInRegistry(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.standIns != nil {
		return errors.New("lab: the registry of stand-ins already exists")
	}
	image, err := standIn(ctx)
	if err == nil {
		l.standIns, err = startRegistry(netip.AddrPortFrom(l.Gateway(), standInPort), anyName)
	}
	if err == nil {
		err = l.standIns.push(ctx, image, standInImage)
	}
	if err != nil {
		return fmt.Errorf("lab: registry of stand-ins: %w", err)
	}
	return nil
}

// standInImage is the only image in the registry of stand-ins.
const standInImage = "stand-in"

// imagePath matches the path of a manifest or blob in a registry.
var imagePath = regexp.MustCompile(`^/v2/.+/(manifests|blobs)/([^/]+)$`)

// anyName replaces the names and tags of images in requests by those of standInImage.
func anyName(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m := imagePath.FindStringSubmatch(r.URL.Path); m != nil {
			reference := m[2]
			if m[1] == "manifests" && !strings.HasPrefix(reference, "sha256:") {
				reference = "latest"
			}
			r = r.Clone(r.Context())
			r.URL.Path = "/v2/" + standInImage + "/" + m[1] + "/" + reference
		}
		next.ServeHTTP(w, r)
	})
}
