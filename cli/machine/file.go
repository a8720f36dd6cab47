package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/release"
)

// This file has the source that is a single file in place of a release: the one file or a package that the operator has built.

// magicNumbers has the first bytes of each format.
var magicNumbers = map[release.Format]string{release.OneFile: "\x7fELF", release.Deb: "!<ar", release.RPM: "\xed\xab\xee\xdb"}

// isFile reports whether the operator has named a single file.
func (s *source) isFile() bool {
	info, err := os.Stat(s.name)
	return err == nil && info.Mode().IsRegular()
}

// openFile reads the single file. Its version is empty until [job.readVersion].
func (s *source) openFile() error {
	format, err := formatOf(s.name)
	switch {
	case err != nil:
		return fmt.Errorf("--%s %s: %w", s.flag, s.name, err)
	case !s.trust.Unsigned:
		return iostreams.WithHint(fmt.Errorf("--%s %s: a single file has no signature", s.flag, s.name), "name the folder of its release; if you have built it yourself, use --unsigned")
	}
	s.version = ""
	s.file, err = newPayload(s.name, format, false)
	return err
}

func formatOf(path string) (release.Format, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	start, err := io.ReadAll(io.LimitReader(f, 4))
	for format, magic := range magicNumbers {
		if string(start) == magic {
			return format, nil
		}
	}
	return "", cmp.Or(err, errors.New("want the one file, a deb or rpm package, or the folder of a release"))
}

// readVersion checks that a single file fits the hosts, and lets the first of them run a copy. This machine may have another
// architecture, or no program that unpacks the package.
func (j *job) readVersion(ctx context.Context, src *source, hosts []*host) error {
	file := src.file
	if at := slices.IndexFunc(hosts, func(h *host) bool { return cmp.Or(h.facts.format, file.format) != file.format }); at >= 0 {
		return iostreams.WithHint(fmt.Errorf("%s: it has the %s, and %s is the %s; no host was changed", hosts[at].name, hosts[at].facts.format, src.name, file.format),
			"run the command once for each kind of file, with the hosts that have it")
	}
	h := hosts[0]
	h.payload = file
	defer j.cleanUp(ctx, hosts[:1])
	err := j.one(ctx, h, step{name: "copy", do: h.copy}, step{name: "try the program", do: func(ctx context.Context) error {
		out, err := h.shell.run(ctx, h.versionScript(), nil)
		if src.version = parseBuild(out).Version; err == nil && src.version == "" {
			return fmt.Errorf("%s is no ctl of Skep", src.name)
		}
		return err
	}})
	if err != nil {
		return fmt.Errorf("%w; no host was changed", err)
	}
	return nil
}

// fileCommand returns the command that installs a copy of the single file, for --print.
func (s *source) fileCommand() string {
	file := quote("./" + filepath.Base(s.name))
	switch format, _ := formatOf(s.name); format { // the host refuses any other file
	case release.Deb:
		return "dpkg -i " + file + " && " + restartScript
	case release.RPM:
		return "rpm -U --oldpackage " + file + " && " + restartScript
	}
	return file + " install"
}
