package containerd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hostResolvConf is the host's file. Programs replace it by a rename, which a mount of it would miss, so containers get a copy.
const hostResolvConf = "/etc/resolv.conf"

// A container on the host's network has the file ownResolvName beside its resolvName, with only the settings of its service.
const resolvName, ownResolvName = "resolv.conf", "resolv.own"

// resolvFile writes the resolv.conf for a container into dir, and returns its path.
func resolvFile(dir string, own *modelv1.DNSConfig, ns *exec.NetworkNamespace) (string, error) {
	host, err := readResolv(hostResolvConf)
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, resolvName)
	if ns != nil {
		return file, writeChanged(file, resolvConf(host, own, ns))
	}
	if err := writeChanged(filepath.Join(dir, ownResolvName), ownResolv(own)); err != nil {
		return "", err
	}
	return file, copyResolv(dir, host)
}

// ownResolv returns the settings of a service in the format of resolv.conf.
func ownResolv(own *modelv1.DNSConfig) string {
	return formatResolv(own.GetNameservers(), own.GetSearch(), own.GetOptions())
}

// readResolv returns the content of the host's file, which may be missing.
func readResolv(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return string(text), err
}

// copyResolv writes the resolv.conf of a container on the host's network.
func copyResolv(dir, host string) error {
	text, err := os.ReadFile(filepath.Join(dir, ownResolvName))
	if err != nil {
		return err
	}
	if len(text) > 0 {
		own := &modelv1.DNSConfig{}
		own.Nameservers, own.Search, own.Options = parseResolv(string(text))
		host = resolvConf(host, own, nil)
	}
	return writeChanged(filepath.Join(dir, resolvName), host)
}

// followResolv gives the containers on the host's network the content of the host's file at path, if that differs from last. It returns
// the content that they have. An empty or missing file is usually about to be written, so it changes nothing.
func (r *Runtime) followResolv(path, last string) (string, error) {
	host, err := readResolv(path)
	if err != nil || host == last || host == "" {
		return last, err
	}
	files, err := fs.Glob(os.DirFS(r.taskDir("")), "*/"+ownResolvName)
	for _, file := range files {
		if failed := copyResolv(r.taskDir(filepath.Dir(file)), host); !errors.Is(failed, fs.ErrNotExist) { // the task is being removed
			err = errors.Join(err, failed)
		}
	}
	if err != nil {
		return "", err
	}
	return host, nil
}

// resolvConf returns a resolv.conf with the service's own settings, and otherwise with those of
// the host's file. A container with networks has only the name server of its networks, which
// asks the others. As in Docker, its ndots is then 0 unless it is set: a name without a dot,
// such as that of a service, is first resolved without a search domain.
func resolvConf(host string, own *modelv1.DNSConfig, ns *exec.NetworkNamespace) string {
	nameservers, search, options := parseResolv(host)
	if len(own.GetNameservers()) > 0 {
		nameservers = own.GetNameservers()
	}
	if len(own.GetSearch()) > 0 {
		search = own.GetSearch()
		if slices.Equal(search, []string{"."}) {
			search = nil // musl cannot resolve names with this domain
		}
	}
	if len(own.GetOptions()) > 0 {
		options = own.GetOptions()
	}
	if ns != nil {
		nameservers, options = []string{ns.Nameserver.String()}, withNdots(options)
	}
	return formatResolv(nameservers, search, options)
}

func formatResolv(nameservers, search, options []string) string {
	var out strings.Builder
	for _, n := range nameservers {
		out.WriteString("nameserver " + n + "\n")
	}
	if len(search) > 0 {
		out.WriteString("search " + strings.Join(search, " ") + "\n")
	}
	if len(options) > 0 {
		out.WriteString("options " + strings.Join(options, " ") + "\n")
	}
	return out.String()
}

// parseResolv returns the settings of the host's resolv.conf.
func parseResolv(text string) (nameservers, search, options []string) {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		switch fields[0] {
		case "nameserver":
			nameservers = append(nameservers, fields[1])
		case "domain", "search": // the last one counts
			search = fields[1:]
		case "options":
			options = append(options, fields[1:]...)
		}
	}
	return nameservers, search, options
}

// withNdots returns the options without an invalid ndots. It adds ndots:0 if no valid one is
// left.
func withNdots(options []string) []string {
	var out []string
	found := false
	for _, option := range options {
		if name, value, _ := strings.Cut(option, ":"); name == "ndots" {
			if _, err := strconv.ParseUint(value, 10, 31); err != nil {
				continue
			}
			found = true
		}
		out = append(out, option)
	}
	if !found {
		out = append(out, "ndots:0")
	}
	return out
}
