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
	"io/fs"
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
//
// For a file that is not plain UTF-8, it writes a temporary copy below tempDir. Empty means [os.TempDir].
func Hosts(ctx context.Context, tempDir string, options config.HostOptions) docker.RegistryHosts {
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
			return decodedHosts(ctx, tempDir, options, registry, path, fault)
		}
		return hosts, err
	}
}

// Direct returns the transport for requests to a registry itself, not to its mirrors, according to the files in dir.
// plain is true if they allow HTTP without TLS for it, which is the default on loopback addresses.
func Direct(ctx context.Context, dir, registry string) (transport http.RoundTripper, plain bool, err error) {
	hosts, err := Hosts(ctx, "", config.HostOptions{HostDir: config.HostDirFromRoot(dir)})(registry)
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

// decodedHosts lets containerd read a hosts.toml in which it found a fault once more, if
// internal/textfile decodes the file to another text. Otherwise it returns the fault.
func decodedHosts(ctx context.Context, tempDir string, options config.HostOptions, registry, path string, fault error) ([]docker.RegistryHost, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if bytes.Equal(text, bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))) {
		return nil, hostsFault(path, text, fault)
	}
	root, err := os.MkdirTemp(tempDir, "skep-hosts-")
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", path, err)
	}
	defer func() { _ = os.RemoveAll(root) }() // the file is public configuration
	dir, err := copyHosts(root, path, text)
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", path, err)
	}
	options.HostDir = func(string) (string, error) { return dir, nil }
	hosts, fault, err := configureHosts(ctx, options, registry)
	switch {
	case err != nil:
		return nil, errors.New(strings.ReplaceAll(err.Error(), root, "")) // names the original files
	case fault != nil:
		return nil, hostsFault(path, text, fault)
	}
	return hosts, nil
}

// quoted matches the strings in a hosts.toml.
var quoted = lazy.Regexp(`"([^"\n]+)"|'([^'\n]+)'`)

// copyHosts writes text as the hosts.toml of a directory below root and returns that
// directory. Certificates and keys that the text names by a relative path are found from
// there by the same path: the directory has the original's absolute path below root.
func copyHosts(root, path string, text []byte) (dir string, err error) {
	original, err := filepath.Abs(filepath.Dir(path))
	if err != nil {
		return "", err
	}
	dir = below(root, original)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, Name), text, 0o600)); err != nil {
		return "", err
	}
	for _, match := range quoted().FindAllSubmatch(text, -1) {
		file := filepath.Join(original, string(match[1])+string(match[2]))
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
			continue // not a file's name, or containerd reports that the file is missing
		}
		link := below(root, file)
		if err := os.MkdirAll(filepath.Dir(link), 0o700); err != nil {
			return "", err
		}
		if err := os.Symlink(file, link); err != nil && !errors.Is(err, fs.ErrExist) {
			return "", err
		}
	}
	return dir, nil
}

// below returns an absolute path below root, without its drive on Windows.
func below(root, path string) string {
	return filepath.Join(root, path[len(filepath.VolumeName(path)):])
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

// hostsFault returns the error of a hosts.toml that containerd cannot read, with the line. It names a no-break space as
// the cause if the value in the error has one, or the code in the line of the error, and marks of Markdown.
func hostsFault(path string, text []byte, fault error) error {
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
