package machine

import (
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/release"
	"github.com/skep-project/skep/internal/version"
)

// maxKeyFile limits the file of --key, in bytes.
const maxKeyFile = 64 << 10

// sourceFlags returns the flags that newSource reads. name is that of the flag for the release.
func sourceFlags(name string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: name, Usage: "install `RELEASE`: a folder, a URL, a version or latest; with --unsigned also the self-contained binary or a package (default: this ctl, or the release of its version)"},
		&cli.StringFlag{Name: "key", Usage: "check the signature of the release with the public key in `FILE` (default: the key of Skep's releases)"},
		&cli.BoolFlag{Name: "unsigned", Usage: "do not check the signature of the release"},
	}
}

// A source has the files that a command installs: this program, a release, or a single file. It is not safe for concurrent use.
type source struct {
	// flag selects the release, and name is its value. Without a name, hosts get this program if it fits them.
	flag, name string
	trust      release.Trust
	// trustArgs are the flags that have chosen trust.
	trustArgs []string
	// self is the path of this program, or "" if it contains no runtime.
	self    string
	version string

	file     *payload         // nil unless name is a single file
	release  *release.Release // nil until it is needed
	dir      string           // for the files of the release
	payloads map[payloadKind]*payload
}

type payloadKind struct {
	format release.Format
	arch   string
}

// A payload is a file for hosts.
type payload struct {
	format     release.Format
	path       string
	size       int64
	compressed bool
	// sum is the SHA-256 of the file on a host, which is not compressed.
	sum string
}

// versionScript returns the script that prints the build of the staged program. It unpacks a package without installing it, with
// the host's own package manager, because small hosts have neither cpio nor tar.
func (h *host) versionScript() string {
	root := h.stagingDir() + "/root"
	var unpack string
	switch h.payload.format {
	case release.Deb:
		unpack = "dpkg-deb --extract " + h.staged() + " " + root
	case release.RPM:
		unpack = "rpm --root " + root + " --install --nodeps --noscripts --notriggers --noplugins --excludedocs " + h.staged()
	default:
		return h.staged() + ownDaemon + versionArgs
	}
	return fmt.Sprintf("trap 'rm -rf %[1]s' EXIT; mkdir -p %[1]s && %[2]s >&2 && %[1]s%[3]s", root, unpack, packagedProgram+ownDaemon+versionArgs)
}

// newSource reads the flags. The caller closes the result.
func newSource(c *cli.Context, s *iostreams.Streams, flag string) (*source, error) {
	src := &source{flag: flag, name: c.String(flag), version: version.Version}
	if runtime.GOOS == "linux" && bundle.Contains(bundle.Self) {
		src.self = bundle.Self
	}
	var err error
	switch file := c.String("key"); {
	case file != "" && c.Bool("unsigned"):
		return nil, iostreams.UsageError("--key and --unsigned exclude each other")
	case file != "":
		var text []byte
		if text, err = s.ReadText(file, maxKeyFile); err == nil {
			src.trust, err = release.TrustKeys(text)
		}
		if src.trustArgs = []string{"--key", file}; err != nil {
			return nil, iostreams.UsageError("--key %s: %v", file, err)
		}
	case c.Bool("unsigned"):
		src.trust.Unsigned, src.trustArgs = true, []string{"--unsigned"}
	case version.ReleaseKey != "":
		if src.trust, err = release.TrustKeys([]byte(version.ReleaseKey)); err != nil {
			return nil, fmt.Errorf("the key in this build of ctl: %w", err)
		}
	}
	return src, nil
}

func (s *source) close() {
	if s.dir != "" {
		_ = os.RemoveAll(s.dir) // temporary copies
	}
}

// openSource reads the release that the operator has named, so that a wrong one fails before ssh asks for anything.
func (j *job) openSource(ctx context.Context, s *source) error {
	switch {
	case s.name == "":
		return nil
	case s.isFile():
		return s.openFile()
	}
	ctx, stop := context.WithTimeout(ctx, j.limit)
	defer stop()
	return s.open(ctx, s.name)
}

func (s *source) open(ctx context.Context, name string) (err error) {
	switch s.release, err = release.Open(ctx, name, s.trust); {
	case errors.Is(err, release.ErrNoKey):
		return iostreams.WithHint(err, "name the public key of its authors with --key FILE; --unsigned skips the check")
	case errors.Is(err, release.ErrUnsigned):
		return iostreams.WithHint(err, "if you have built it yourself, use --unsigned")
	case err != nil:
		return err
	}
	s.version = s.release.Version
	return nil
}

// payloadFor returns the file that a host needs, or nil if it has that file.
func (s *source) payloadFor(ctx context.Context, f facts) (*payload, error) {
	kind := payloadKind{cmp.Or(f.format, release.OneFile), f.arch()}
	own := s.name == "" && s.self != "" && kind == payloadKind{release.OneFile, runtime.GOARCH}
	if f.build.Version == s.version && (f.packaged() || s.name == "" && !own) {
		return nil, nil
	}
	p := cmp.Or(s.file, s.payloads[kind])
	if p == nil {
		var err error
		if own {
			p, err = newPayload(s.self, release.OneFile, false)
		} else {
			p, err = s.fetch(ctx, kind)
		}
		if err != nil {
			return nil, err
		}
		if s.payloads == nil {
			s.payloads = map[payloadKind]*payload{}
		}
		s.payloads[kind] = p
	}
	if p.sum == f.sum {
		return nil, nil
	}
	return p, nil
}

func (s *source) fetch(ctx context.Context, kind payloadKind) (_ *payload, err error) {
	if s.release == nil {
		if !release.IsVersion(s.version) {
			return nil, iostreams.WithHint(fmt.Errorf("it needs the %s for %s, which this ctl is not, and the version %s has no release", kind.format, kind.arch, s.version),
				fmt.Sprintf(`name the one file or a package with "--%[1]s FILE --unsigned", or a release with --%[1]s DIR`, s.flag))
		}
		if err := s.open(ctx, s.version); err != nil {
			return nil, iostreams.WithHint(err, fmt.Sprintf("name a copy of the release with --%s DIR", s.flag))
		}
	}
	if s.dir == "" {
		if s.dir, err = os.MkdirTemp("", "ctl"); err != nil {
			return nil, err
		}
	}
	path, err := s.release.Fetch(ctx, kind.format, kind.arch, s.dir)
	if err != nil {
		return nil, err
	}
	return newPayload(path, kind.format, kind.format == release.OneFile)
}

func newPayload(path string, format release.Format, compressed bool) (*payload, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	var content io.Reader = f
	if err == nil && compressed {
		content, err = gzip.NewReader(f)
	}
	sum := sha256.New()
	if err == nil {
		_, err = io.Copy(sum, content)
	}
	if err != nil {
		return nil, fmt.Errorf("read the %s: %w", format, err)
	}
	return &payload{format: format, path: path, size: info.Size(), compressed: compressed, sum: fmt.Sprintf("%x", sum.Sum(nil))}, nil
}

// choosePayloads sets the payloads of the hosts.
func (j *job) choosePayloads(ctx context.Context, src *source, hosts []*host) error {
	if src.file != nil && len(hosts) > 0 {
		if err := j.readVersion(ctx, src, hosts); err != nil {
			return err
		}
	}
	for _, h := range hosts {
		err := j.do(ctx, h, "get the program", func(ctx context.Context) (err error) {
			h.payload, err = src.payloadFor(ctx, h.facts)
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w; no host was changed", h.name, err)
		}
	}
	return nil
}
