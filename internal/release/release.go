// Package release reads a release of Skep from a folder or a URL: [Open] checks the signature of its list of files, and
// [Release.Fetch] copies a file.
//
// "make release" writes such a folder. The caller chooses the keys: the file skep.signers in a release proves nothing.
//
// Invariant: a file that Fetch returns has the SHA-256 in the list that Open has checked.
package release

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

// Published is the address of the published releases.
const Published = "https://github.com/skep-project/skep/releases"

// The files that describe a release.
const (
	listFile      = "SHA256SUMS"
	signatureFile = listFile + ".sig"
	versionFile   = "VERSION"
)

// Limits in bytes. A larger file is refused.
const (
	maxText = 1 << 20 // the files that describe a release
	maxFile = 1 << 30 // programs and packages
)

// A Release is a folder or URL with a checked list of files.
type Release struct {
	// Version is the version in the list, such as v0.1.0.
	Version string
	// ListSum is the SHA-256 of the list itself, in hexadecimal digits.
	ListSum string

	place string
	sums  map[string]string // by the name of the file
}

// Locate returns the folder or URL for a folder, a URL, "latest" or a version, with or without its "v". A folder wins over a
// version of the same name. version is empty unless the place has to have that version.
func Locate(name string) (place, version string) {
	switch _, err := os.Stat(name); {
	case err == nil:
		return name, ""
	case name == "latest":
		return Published + "/latest/download", ""
	case IsVersion(name):
		return Published + "/download/" + name, name
	case IsVersion("v" + name):
		return Published + "/download/v" + name, "v" + name
	}
	return name, ""
}

// Open reads the release that [Locate] finds for name. It returns an error unless trust accepts the signature.
func Open(ctx context.Context, name string, trust Trust) (*Release, error) {
	place, version := Locate(name)
	return open(ctx, place, version, trust)
}

func open(ctx context.Context, place, version string, trust Trust) (*Release, error) {
	r := &Release{place: place}
	err := r.readList(ctx, trust)
	if err == nil {
		err = r.readVersion(ctx)
	}
	if err == nil && version != "" && version != r.Version {
		err = fmt.Errorf("it has the version %s, want %s", r.Version, version)
	}
	if err != nil {
		return nil, fmt.Errorf("release %s: %w", r, err)
	}
	return r, nil
}

// String returns the folder, or the URL without its password.
func (r *Release) String() string { return Redact(r.place) }

// Redact returns a folder, or a URL without its user and password.
func Redact(place string) string { return userInfo().ReplaceAllString(place, "$1") }

var userInfo = lazy.Regexp(`^(https?://).*@`)

func (r *Release) readList(ctx context.Context, trust Trust) error {
	var list, signature bytes.Buffer
	if err := r.copy(ctx, &list, listFile, maxText); err != nil {
		return err
	}
	if !trust.Unsigned {
		err := r.copy(ctx, &signature, signatureFile, maxText)
		if errors.Is(err, fs.ErrNotExist) {
			return ErrUnsigned
		}
		if err == nil {
			err = trust.verify(list.Bytes(), signature.Bytes())
		}
		if err != nil {
			return err
		}
	}
	r.ListSum = fmt.Sprintf("%x", sha256.Sum256(list.Bytes()))
	var err error
	r.sums, err = parseList(list.String())
	return err
}

// listLine matches a line of sha256sum. A name cannot lead out of the folder.
var listLine = lazy.Regexp(`^([0-9a-f]{64}) [ *]([A-Za-z0-9][A-Za-z0-9._+~^-]*)$`)

func parseList(text string) (map[string]string, error) {
	sums := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		switch m := listLine().FindStringSubmatch(line); {
		case line == "":
		case m == nil:
			return nil, fmt.Errorf("%s, line %d: want a SHA-256 and the name of a file", listFile, i+1)
		case sums[m[2]] != "":
			return nil, fmt.Errorf("%s lists %s twice", listFile, m[2])
		default:
			sums[m[2]] = m[1]
		}
	}
	return sums, nil
}

var versionText = lazy.Regexp(`^[A-Za-z0-9][A-Za-z0-9.+-]{0,99}$`)

func (r *Release) readVersion(ctx context.Context) error {
	var text bytes.Buffer
	if err := r.copyListed(ctx, &text, versionFile, maxText); err != nil {
		return err
	}
	if r.Version = strings.TrimSpace(text.String()); !versionText().MatchString(r.Version) {
		return fmt.Errorf("%s: want one line with a version", versionFile)
	}
	return nil
}

// Sum returns the SHA-256 of a file in the checked list, in hexadecimal digits.
func (r *Release) Sum(name string) (string, error) {
	if r.sums[name] == "" {
		return "", fmt.Errorf("release %s: %s does not list %s", r, listFile, name)
	}
	return r.sums[name], nil
}

// A Format is a kind of file that installs Skep.
type Format string

// The formats of a release.
const (
	OneFile Format = "one file" // compressed with gzip
	Deb     Format = "deb"
	RPM     Format = "rpm"
)

// rpmNames maps Go's names of architectures to the names that rpm uses.
var rpmNames = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}

// find returns the name of the file for a format and an architecture.
func (r *Release) find(format Format, arch string) (string, error) {
	pattern := map[Format]string{OneFile: "ctl_linux_" + arch + ".gz", Deb: "skep_*_" + arch + ".deb", RPM: "skep-*." + rpmNames[arch] + ".rpm"}[format]
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(r.sums)), func(name string) bool {
		matches, _ := filepath.Match(pattern, name) // an invalid pattern matches nothing
		return !matches
	})
	if len(names) != 1 {
		return "", fmt.Errorf("%s lists %d files %s, want one", listFile, len(names), pattern)
	}
	return names[0], nil
}

// Fetch copies the file for a format and an architecture, such as amd64, into dir and returns its path. Only the caller may be able
// to write to dir, so that nobody changes the file after the check.
func (r *Release) Fetch(ctx context.Context, format Format, arch, dir string) (string, error) {
	name, err := r.find(format, arch)
	if err != nil {
		return "", fmt.Errorf("release %s: %w", r, err)
	}
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", err
	}
	if err := errors.Join(r.copyListed(ctx, f, name, maxFile), f.Close()); err != nil {
		_ = os.Remove(f.Name()) // the caller gets no path, and removes dir
		return "", fmt.Errorf("release %s: %w", r, err)
	}
	return f.Name(), nil
}

// copyListed copies a file, and returns an error if its sum is not that of the list.
func (r *Release) copyListed(ctx context.Context, w io.Writer, name string, limit int64) error {
	if r.sums[name] == "" {
		return fmt.Errorf("%s does not list %s", listFile, name)
	}
	sum := sha256.New()
	if err := r.copy(ctx, io.MultiWriter(w, sum), name, limit); err != nil {
		return err
	}
	if fmt.Sprintf("%x", sum.Sum(nil)) != r.sums[name] {
		return fmt.Errorf("%s differs from its sum in %s", name, listFile)
	}
	return nil
}

func (r *Release) copy(ctx context.Context, w io.Writer, name string, limit int64) error {
	from, err := r.reader(ctx, name)
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	defer from.Close()
	switch n, err := io.Copy(w, io.LimitReader(from, limit+1)); {
	case err != nil:
		return fmt.Errorf("read %s: %w", name, err)
	case n > limit:
		return fmt.Errorf("%s has more than %d bytes", name, limit)
	}
	return nil
}

func (r *Release) reader(ctx context.Context, name string) (io.ReadCloser, error) {
	if !strings.HasPrefix(r.place, "https://") && !strings.HasPrefix(r.place, "http://") {
		return os.Open(filepath.Join(r.place, name))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(r.place, "/")+"/"+name, nil)
	if err != nil {
		return nil, errors.New("the URL is invalid") // the error can quote a part of the password
	}
	req.Header.Set("Accept-Encoding", "identity") // Go would unpack a .gz that a server calls an encoding
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		return nil, withURL.Err
	} else if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	_ = resp.Body.Close() // only read
	if resp.StatusCode == http.StatusNotFound {
		return nil, fs.ErrNotExist
	}
	return nil, fmt.Errorf("the server answers %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
}
