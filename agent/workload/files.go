package workload

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

const (
	sharedDir, stateFile = "shared", "state"
	// dataLink leads to the directory with the current files. Programs that watch the volumes of Kubernetes know its name.
	dataLink  = "..data"
	tokensDir = "tokens"
	// tmpfsOptions have room for three sets of files, also with the labels of SELinux.
	tmpfsOptions = "mode=0700,size=2m,nr_inodes=256"
)

// createDir creates the empty directory of a task. Linux 6.4 and later never swap it to a disk.
func (k *Keeper) createDir(dir string, owners *workloadv1.Owners) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if k.cfg.Listen == nil {
		const flags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
		err := unix.Mount("tmpfs", dir, "tmpfs", flags, tmpfsOptions+",noswap")
		if errors.Is(err, unix.EINVAL) {
			err = unix.Mount("tmpfs", dir, "tmpfs", flags, tmpfsOptions)
		}
		if err != nil {
			return fmt.Errorf("mount a tmpfs at %s: %w", dir, err)
		}
	}
	return makeDir(filepath.Join(dir, sharedDir), owners)
}

// removeDir deletes the files before it unmounts them, because a container with a bind mount of / can have a copy of the mount.
func (k *Keeper) removeDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	if k.cfg.Listen == nil {
		_ = unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // if it stays mounted, it cannot be removed
	}
	return errors.Join(err, os.RemoveAll(dir))
}

func makeDir(path string, owners *workloadv1.Owners) error {
	if err := os.Mkdir(path, 0o755); err != nil {
		return err
	}
	return os.Chown(path, int(owners.GetRootUid()), int(owners.GetRootGid()))
}

// own sets the mode explicitly, because the umask must not change the mode that a service has chosen for its key.
func own(path string, uid, gid uint32, mode fs.FileMode) error {
	return errors.Join(os.Chown(path, int(uid), int(gid)), os.Chmod(path, mode))
}

func saveState(dir string, s *workloadv1.TaskState) error {
	data, err := proto.Marshal(s)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, stateFile)
	if err := os.WriteFile(path+".next", data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".next", path)
}

func loadState(dir string) (*workloadv1.TaskState, error) {
	data, err := os.ReadFile(filepath.Join(dir, stateFile))
	if err != nil {
		return nil, err
	}
	s := &workloadv1.TaskState{}
	if proto.Unmarshal(data, s) != nil || s.GetSettings() == nil || !isSigned(s.GetCurrent()) || s.GetReserve() != nil && !isSigned(s.GetReserve()) {
		return nil, fmt.Errorf("%s is damaged", filepath.Join(dir, stateFile))
	}
	return s, nil
}

func isSigned(c *workloadv1.Credential) bool { return len(c.GetCertificate().GetChain()) > 0 }

// A file is one that the container sees. A secret one has a key or a token.
type file struct {
	name   string
	data   []byte
	secret bool
}

// filesOf returns the files of a task that has a certificate.
func filesOf(s *workloadv1.TaskState, now time.Time) []file {
	chain, key := serviceca.PEM("CERTIFICATE", s.GetCurrent().GetCertificate().GetChain()...), serviceca.PEM("PRIVATE KEY", s.GetCurrent().GetPrivateKey())
	roots := serviceca.PEM("CERTIFICATE", serviceca.Distinct(s.GetTrust().GetRoots(), now)...)
	files := []file{
		{"tls.crt", chain, false}, {"tls.key", key, true}, {"ca.crt", roots, false},
		{"fullchain.crt", slices.Concat(chain, serviceca.PEM("CERTIFICATE", s.GetCurrent().GetCertificate().GetOutsideChain()...)), false},
		// Source: SPIFFE's standard for files.
		{"credential-bundle.private-key.x509.pem", slices.Concat(key, chain), true}, {s.GetTrust().GetDomain() + ".spiffe-trust-bundle.x509.pem", roots, false},
	}
	for _, t := range s.GetSettings().GetTokens() {
		files = append(files, file{tokensDir + "/" + t.GetName(), []byte(s.GetFileTokens()[t.GetName()]), true})
	}
	if login := s.GetLogin(); login != nil {
		address := ca.FormatLoginAddress(login.GetPin(), s.GetManagers())
		files = append(files,
			file{identityspec.LoginDir + "/" + identityspec.LoginToken, []byte(login.GetToken()), true},
			file{identityspec.LoginDir + "/" + identityspec.LoginAddress, []byte(address), false})
	}
	return files
}

func digestOf(files []file) []byte {
	sum := sha256.New()
	for _, f := range files {
		fmt.Fprintf(sum, "%q %x\n", f.name, sha256.Sum256(f.data))
	}
	return sum.Sum(nil)
}

// replaceFiles writes the files into a new directory, and lets dataLink lead to it. The former directory stays until the next
// call, because a reader can have followed the link just before.
func replaceFiles(shared string, files []file, s *workloadv1.TaskState) error {
	former, _ := os.Readlink(filepath.Join(shared, dataLink)) // "" before the first files
	entries, err := os.ReadDir(shared)
	for _, e := range entries {
		if name := e.Name(); strings.HasPrefix(name, "..") && name != dataLink && name != former {
			err = errors.Join(err, os.RemoveAll(filepath.Join(shared, name)))
		}
	}
	next := ".." + id.New().Short()
	if err = errors.Join(err, makeDir(filepath.Join(shared, next), s.GetOwners())); err == nil && len(s.GetSettings().GetTokens()) > 0 {
		err = makeDir(filepath.Join(shared, next, tokensDir), s.GetOwners())
	}
	if err == nil && s.GetLogin() != nil {
		err = makeDir(filepath.Join(shared, next, identityspec.LoginDir), s.GetOwners())
	}
	for _, f := range files {
		if err == nil {
			err = writeFile(shared, next, f, s)
		}
	}
	if err == nil {
		err = link(shared, "..next", next, s.GetOwners())
	}
	if err != nil {
		return err
	}
	return os.Rename(filepath.Join(shared, "..next"), filepath.Join(shared, dataLink))
}

// writeFile writes a file into a directory below shared, and creates the link by which the container finds it.
func writeFile(shared, dir string, f file, s *workloadv1.TaskState) error {
	if !filepath.IsLocal(f.name) { // a part of it is from a manager
		return fmt.Errorf("%q is no name of a file", f.name)
	}
	path, o := filepath.Join(shared, dir, f.name), s.GetOwners()
	uid, gid, mode := o.GetRootUid(), o.GetRootGid(), fs.FileMode(0o444)
	if f.secret {
		uid, gid, mode = o.GetKeyUid(), o.GetKeyGid(), fs.FileMode(identityspec.KeyMode(s.GetSettings()))
	}
	if err := os.WriteFile(path, f.data, 0o600); err != nil {
		return err
	}
	top, _, _ := strings.Cut(f.name, "/")
	return errors.Join(own(path, uid, gid, mode), link(shared, top, dataLink+"/"+top, o))
}

// link creates a link unless it exists.
func link(dir, name, target string, owners *workloadv1.Owners) error {
	path := filepath.Join(dir, name)
	if err := os.Symlink(target, path); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Lchown(path, int(owners.GetRootUid()), int(owners.GetRootGid()))
}
