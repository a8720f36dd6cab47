// Package hostsfile reads containerd's hosts.toml files, which say how a registry is reached: its
// mirrors, its CA, and whether it uses plain HTTP.
//
// containerd's own reader parses them. The package sends no requests and knows no credentials.
//
// Invariant: a file that cannot be read is an error, and never the same as no file.
package hostsfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/textfile"
)

// Name is the name of containerd's file with the mirrors of a registry.
const Name = "hosts.toml"

// DefaultDir has a directory with such a file for each registry.
const DefaultDir = "/etc/containerd/certs.d"

// Hosts returns containerd's own reader of hosts.toml files, but returns an error
// for an invalid file. containerd only logs the error and uses the registry itself. That
// may run another image than the mirror's, or fail in a closed network.
func Hosts(ctx context.Context, options config.HostOptions) docker.RegistryHosts {
	return func(registry string) ([]docker.RegistryHost, error) {
		path := ""
		if dir, err := options.HostDir(registry); err == nil {
			path = filepath.Join(dir, Name)
		}
		if info, err := os.Stat(path); err == nil && info.Size() == 0 {
			return nil, fmt.Errorf("%s: the file is empty; name a host in it or remove it", path)
		}
		hosts, fault, err := configureHosts(ctx, options, registry)
		if err == nil && fault != nil {
			return nil, hostsFault(path, fault)
		}
		return hosts, err
	}
}

// Direct returns the transport for requests to a registry itself, not to its mirrors, according to the files in dir.
// plain is true if they allow HTTP without TLS for it, which is the default on loopback addresses.
func Direct(ctx context.Context, dir, registry string) (transport http.RoundTripper, plain bool, err error) {
	hosts, err := Hosts(ctx, config.HostOptions{HostDir: config.HostDirFromRoot(dir)})(registry)
	if err != nil {
		return nil, false, err
	}
	for _, h := range hosts {
		if h.Host == registry {
			_, bare := h.Client.Transport.(*http.Transport) // else the file has HTTP and settings for TLS, and containerd tries both
			return h.Client.Transport, h.Scheme == "http" || !bare || docker.IsLocalhost(registry), nil
		}
	}
	return http.DefaultTransport, docker.IsLocalhost(registry), nil
}

// configureHosts returns what containerd reads, and the fault that it logs. A host with a no-break space is a fault too.
func configureHosts(ctx context.Context, options config.HostOptions, registry string) (hosts []docker.RegistryHost, fault, err error) {
	faults := &loggedFaults{}
	hosts, err = config.ConfigureHosts(log.WithLogger(ctx, faults.logger()), options)(registry)
	for _, h := range hosts {
		if address := h.Host + h.Path; faults.first == nil && strings.Contains(address, textfile.NoBreakSpace) {
			faults.first = fmt.Errorf("host %s", address)
		}
	}
	return hosts, faults.first, err
}

// loggedFaults is a log hook that stores the first error which containerd logs instead of
// returning it.
type loggedFaults struct{ first error }

func (f *loggedFaults) logger() *log.Entry {
	l := logrus.New()
	l.SetOutput(io.Discard)
	l.AddHook(f)
	return logrus.NewEntry(l)
}

// Levels restricts the hook to errors.
func (f *loggedFaults) Levels() []logrus.Level { return []logrus.Level{logrus.ErrorLevel} }

// Fire stores the error of a log entry.
func (f *loggedFaults) Fire(line *logrus.Entry) error {
	if f.first == nil {
		f.first = errors.New(line.Message)
		if err, ok := line.Data[logrus.ErrorKey].(error); ok {
			f.first = err
		}
	}
	return nil
}

// quoted matches the strings in a hosts.toml.
var quoted = lazy.Regexp(`"[^"\n]+"|'[^'\n]+'`)

// hostsFault returns the error of a hosts.toml that containerd cannot read, with the line. It names the cause if that is the
// encoding, a mark of Markdown, or a no-break space in the value of the error or in the code of its line.
func hostsFault(path string, fault error) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if !bytes.Equal(text, bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))) {
		return fmt.Errorf("%s: containerd cannot read UTF-16, a byte order mark or old Mac line ends; %w without a byte order mark", path, textfile.ErrEncoding)
	}
	lines, inValue := strings.Split(string(text), "\n"), strings.Contains(fault.Error(), textfile.NoBreakSpace)
	var at interface{ Position() (row, column int) }
	row := 0
	if errors.As(fault, &at) {
		row, _ = at.Position()
	}
	for i, line := range lines {
		code, _, _ := strings.Cut(quoted().ReplaceAllString(line, ""), "#")
		if i+1 == row && strings.Contains(code, textfile.NoBreakSpace) || row == 0 && inValue && strings.Contains(line, textfile.NoBreakSpace) {
			return fmt.Errorf("%s: line %d: %s", path, i+1, textfile.NoBreakSpaceFault("TOML"))
		}
		if i+1 == row && strings.HasPrefix(line, "```") {
			return fmt.Errorf("%s: line %d: %s", path, row, textfile.MarkdownFault)
		}
	}
	if row > 0 {
		return fmt.Errorf("%s: line %d: %w", path, row, fault)
	}
	return fmt.Errorf("%s: %w", path, fault)
}
