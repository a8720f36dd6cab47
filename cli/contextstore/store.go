package contextstore

import (
	"bytes"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/identityspec"
)

// Default is the reserved name for the local daemon and its socket. No stored context has
// this name.
const Default = "default"

// socketScheme begins the name of a context that consists of the socket of a daemon, such as that of a lab's host. It has no file.
const socketScheme = "unix://"

// OfSocket returns the name of the context for the socket at an absolute path.
func OfSocket(path string) string { return socketScheme + path }

// SocketOf returns the socket of a context, if its name is a result of OfSocket.
func SocketOf(name string) (path string, ok bool) {
	path, ok = strings.CutPrefix(name, socketScheme)
	return path, ok && filepath.IsAbs(path)
}

// IsLocal reports whether a context leads to a socket, and so has no certificate.
func IsLocal(name string) bool {
	_, ok := SocketOf(name)
	return ok || name == Default
}

const (
	suffix        = ".json"
	pendingSuffix = ".pending"
	currentFile   = "current"
	lockFile      = "lock"
	// taskConfigDir is in memory, and every user of a container can write to it, also if the root file system is read-only.
	taskConfigDir = "/dev/shm"
	// maxName limits a context's name so that it fits into a file name.
	maxName = 100
	// lockWait limits how long a command waits for another one to release the directory.
	// lockPoll is the pause between attempts.
	lockWait = 2 * time.Second
	lockPoll = 10 * time.Millisecond
)

// A Store is a user's directory of contexts. The first write creates the directory.
type Store struct{ path string }

// Open returns the store in XDG_CONFIG_HOME/skep/contexts, or in
// HOME/.config/skep/contexts. Windows has APPDATA in place of HOME/.config. A task that can log in
// to its swarm has taskConfigDir in that place. Open does not access the disk.
func Open(getenv func(string) string) *Store {
	base := getenv("XDG_CONFIG_HOME")
	if base == "" && getenv(identityspec.LoginVariable) != "" {
		base = taskConfigDir
	}
	if variable, below := home(); base == "" && getenv(variable) != "" {
		base = filepath.Join(getenv(variable), below)
	}
	if !filepath.IsAbs(base) {
		return &Store{}
	}
	return &Store{path: filepath.Join(base, "skep", "contexts")}
}

// home returns the variable with the user's directory, and the path of the configuration below it.
func home() (variable, below string) {
	if runtime.GOOS == "windows" {
		return "APPDATA", "" // only some shells set HOME
	}
	return "HOME", ".config"
}

// CheckName returns an error if name is not valid for a context.
func CheckName(name string) error {
	const digits = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	switch {
	case name == Default:
		return fmt.Errorf("context name %q: reserved for the daemon of this host", name)
	case name == "" || len(name) > maxName || strings.Trim(name, digits+"._-") != "" || !strings.Contains(digits, name[:1]):
		return fmt.Errorf("context name %q: want 1 to %d letters, digits, dots, dashes and underscores, beginning with a letter or digit",
			name[:min(len(name), maxName)], maxName)
	}
	return nil
}

// open opens the directory. If create is set, it creates a missing directory.
func (s *Store) open(create bool) (*os.Root, error) {
	if s.path == "" {
		if create {
			variable, _ := home()
			return nil, fmt.Errorf("no directory for contexts: %s and XDG_CONFIG_HOME are not set", variable)
		}
		return nil, fs.ErrNotExist
	}
	if create {
		if err := os.MkdirAll(s.path, 0o700); err != nil {
			return nil, fmt.Errorf("create directory of contexts: %w", err)
		}
	}
	return os.OpenRoot(s.path)
}

// read calls do with the directory. It returns fs.ErrNotExist if there is no directory.
func (s *Store) read(do func(dir *os.Root) error) error {
	dir, err := s.open(false)
	if err != nil {
		return err
	}
	return errors.Join(do(dir), dir.Close())
}

// write calls do with the directory while it holds a lock against other commands.
func (s *Store) write(do func(dir *os.Root) error) error {
	dir, err := s.open(true)
	if err != nil {
		return err
	}
	lock, err := durable.Lock(dir, lockFile)
	for end := time.Now().Add(lockWait); err != nil && time.Now().Before(end); lock, err = durable.Lock(dir, lockFile) {
		time.Sleep(lockPoll)
	}
	if err != nil {
		return errors.Join(err, dir.Close())
	}
	return errors.Join(do(dir), lock.Close(), dir.Close())
}

// CheckWritable returns an error if no context can be stored.
func (s *Store) CheckWritable() error { return s.write(func(*os.Root) error { return nil }) }

// List returns the names of all contexts, sorted.
func (s *Store) List() (names []string, err error) {
	err = s.read(func(dir *os.Root) error {
		entries, err := fs.ReadDir(dir.FS(), ".")
		for _, e := range entries {
			if name, ok := strings.CutSuffix(e.Name(), suffix); ok && CheckName(name) == nil {
				names = append(names, name)
			}
		}
		return err
	})
	slices.Sort(names)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return names, err
}

// Get returns a context. The error is fs.ErrNotExist if it does not exist.
func (s *Store) Get(name string) (out *Context, err error) {
	if err := CheckName(name); err != nil {
		return nil, err
	}
	err = s.read(func(dir *os.Root) error { out, err = get(dir, name); return err })
	if err != nil {
		return nil, fmt.Errorf("context %s: %w", name, err)
	}
	return out, nil
}

func get(dir *os.Root, name string) (*Context, error) {
	data, err := durable.ReadFile(dir, name+suffix)
	if err != nil {
		return nil, err
	}
	return Parse(data)
}

func put(dir *os.Root, name string, c *Context) error {
	data, err := c.Marshal()
	if err != nil {
		return err
	}
	return durable.WriteFile(dir, name+suffix, data)
}

// Add stores a new context. The error is fs.ErrExist if the name is taken.
func (s *Store) Add(name string, c *Context) error {
	if err := CheckName(name); err != nil {
		return err
	}
	return s.write(func(dir *os.Root) error {
		if _, err := dir.Stat(name + suffix); err == nil {
			return fmt.Errorf("context %s: %w", name, fs.ErrExist)
		}
		return put(dir, name, c)
	})
}

// UpdateManagers stores an updated list of managers. It compares c's list with the file's and
// keeps the newer one, because other commands may have written the file in the meantime.
func (s *Store) UpdateManagers(name string, c *Context) error {
	return s.write(func(dir *os.Root) error {
		have, err := get(dir, name)
		if err != nil {
			return err
		}
		if have.Credential.Identity != c.Credential.Identity {
			return nil // another command has renewed the certificate
		}
		rotated := have.Credential.Roots.Digest() != c.Credential.Roots.Digest() && later(have.Managers, c.Managers)
		if !rotated && !newer(have.Managers, c.Managers, true) {
			if have.Last == c.Last {
				return nil
			}
			have.Last = c.Last
			return put(dir, name, have)
		}
		return put(dir, name, c)
	})
}

// Replace stores a renewed context and deletes its pending key.
func (s *Store) Replace(name string, c *Context) error {
	return s.write(func(dir *os.Root) error {
		if err := put(dir, name, c); err != nil {
			return err
		}
		return durable.Remove(dir, name+pendingSuffix)
	})
}

// PendingKey returns the key of an unfinished renewal, and creates and stores one if there
// is none. A retry with the same key gets the same certificate.
func (s *Store) PendingKey(name string) (key *ecdsa.PrivateKey, err error) {
	err = s.write(func(dir *os.Root) error {
		if data, rerr := durable.ReadFile(dir, name+pendingSuffix); rerr == nil {
			key, err = decodeKey(data)
			return err
		}
		if key, err = ca.NewKey(); err != nil {
			return err
		}
		data, err := encodeKey(key)
		if err != nil {
			return err
		}
		return durable.WriteFile(dir, name+pendingSuffix, data)
	})
	if err != nil {
		return nil, fmt.Errorf("key for context %s: %w", name, err)
	}
	return key, nil
}

// RemovePendingKey deletes the key of a renewal that the managers have refused.
func (s *Store) RemovePendingKey(name string) error {
	return s.write(func(dir *os.Root) error { return durable.Remove(dir, name+pendingSuffix) })
}

// StoredPendingKey returns the key of an unfinished renewal. The error is fs.ErrNotExist if there is none.
func (s *Store) StoredPendingKey(name string) (key *ecdsa.PrivateKey, err error) {
	err = s.read(func(dir *os.Root) error {
		data, err := durable.ReadFile(dir, name+pendingSuffix)
		if err == nil {
			key, err = decodeKey(data)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("key for context %s: %w", name, err)
	}
	return key, nil
}

// Remove deletes a context.
func (s *Store) Remove(name string) error {
	if _, err := s.Get(name); errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.write(func(dir *os.Root) error {
		if now, err := current(dir); err == nil && now == name {
			if err := durable.Remove(dir, currentFile); err != nil {
				return err
			}
		}
		return errors.Join(durable.Remove(dir, name+pendingSuffix), durable.Remove(dir, name+suffix))
	})
}

// Use selects the current context. Default selects the local daemon.
func (s *Store) Use(name string) error {
	if name == Default {
		return s.write(func(dir *os.Root) error { return durable.Remove(dir, currentFile) })
	}
	if !IsLocal(name) {
		if _, err := s.Get(name); err != nil {
			return err
		}
	}
	return s.write(func(dir *os.Root) error { return durable.WriteFile(dir, currentFile, []byte(name+"\n")) })
}

// Current returns the name of the current context, or Default.
func (s *Store) Current() (name string, err error) {
	err = s.read(func(dir *os.Root) error { name, err = current(dir); return err })
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Default, nil
	case err != nil:
		return "", fmt.Errorf("read the current context: %w", err)
	}
	return name, nil
}

func current(dir *os.Root) (string, error) {
	data, err := durable.ReadFile(dir, currentFile)
	return string(bytes.TrimSpace(data)), err
}
