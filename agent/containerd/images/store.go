// Package images owns the images of a node: it pulls, loads, lists and removes them, makes the backup image, and asks
// registries for digests, platforms and signatures with the logins of a service and of the node.
//
// The runtime creates one [Store] with [New], runs [Store.Run] for the automatic cleanup, and calls [Store.Close] before it
// closes the client of containerd. To create a container, the runtime locks the image first:
//
//	release, err := store.LockImage(ctx, ref)
//	…
//	defer release()
//	img, err := store.ImageFor(ctx, ref, service, auth)
//
// If img has another name than ref, the runtime locks that name too.
//
// This package does not know tasks or containers. Package agent/containerd creates them, and reports through [Runtime] which
// images they need. Package agent/containerd/unpack turns layers into snapshots, and package internal/imagetrust judges the signatures.
//
// Invariants:
//   - The Store does not remove an image that is locked, or that the runtime reports as running.
//   - The automatic cleanup removes only images that the Store has pulled or made, because no registry may have the others.
//   - An image that was pulled with the login of a service is given to another service only if that service may pull it too.
//   - The pull of a spare image ends when a task pulls another image, or when the disk is above the limit for spare images.
//   - A login is sent only for the registry that it belongs to, never to a mirror. Errors and logs do not contain passwords,
//     tokens or signed URLs.
//   - All state that must outlive this process is in containerd, in the labels of images and leases.
package images

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/containerd/unpack"
	"github.com/skep-project/skep/internal/keylock"
	"github.com/skep-project/skep/internal/meter"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// Runtime is what a Store needs from the container runtime.
type Runtime interface {
	// WithNamespace returns ctx with the containerd namespace of the images.
	WithNamespace(ctx context.Context) context.Context
	// WrapError adds the operation to an error of containerd, and marks the error if containerd does not answer. It returns
	// nil for nil.
	WrapError(operation string, err error) error
	// Snapshotter returns the name of the snapshotter that unpacks images.
	Snapshotter(ctx context.Context) (string, error)
	// ImageDir returns a directory of the file system that holds the images.
	ImageDir(ctx context.Context) (string, error)

	// ImageUses returns how tasks use images, by the names of the images. If only is not empty, the result need only be
	// complete for the image with that name. ctx has the namespace.
	ImageUses(ctx context.Context, only string) (map[string]localv1.ImageUse, error)
	// LastImages returns the image that each service has run last. The automatic cleanup keeps these images, but
	// [Store.PruneImages] does not.
	LastImages(ctx context.Context) ([]string, error)
}

// Config configures a Store. The runtime has validated the values and applied its defaults.
type Config struct {
	// StateDir is the state directory of the daemon. It distinguishes the daemons that share a containerd; the Store does not
	// write there.
	StateDir string
	// BundleDirs are the places for the programs that this one contains, see bundle.Parents.
	BundleDirs []string
	// HostsDir is the directory of containerd's hosts.toml files.
	HostsDir string
	// CredentialHelpers maps registries, in lower case, to the programs that know a login for them: paths or
	// names in PATH. They get the environment CredentialHelperEnv.
	CredentialHelpers   map[string]string
	CredentialHelperEnv []string
	// CleanupAbove is the usage of the image disk, in percent, above which images that no task needs are removed. Zero means
	// that they are never removed.
	CleanupAbove int
	// Log receives the log records of the Store.
	Log *slog.Logger
}

// A Store manages the images in one namespace of one containerd. Its methods may be called concurrently.
type Store struct {
	cfg     Config
	client  *client.Client
	runtime Runtime

	locks     imageLocks
	changes   keylock.Locks // by image: held while its services change, or while the backup image is made
	pulls     pullGroup
	downloads downloads
	unpacker  *unpack.Unpacker
	splits    chan struct{} // has an element for each download that uses ranges
	helpers   chan struct{} // has an element for each running credential helper
	limits    rateLimits
	platforms knownPlatforms
	spares    spares
	changed   chan struct{}                   // capacity 1, see ImagesChanged
	runsHere  atomic.Pointer[map[string]bool] // the digests in the last result of ImageKeys

	cleanupInterval time.Duration // the constant, except in tests

	pullTook   meter.DurationHistogram
	pullFailed meter.Counter
}

// New returns a Store that uses the client c, whose containerd need not answer yet. The caller must call Close.
func New(c *client.Client, runtime Runtime, cfg Config) *Store {
	return &Store{
		cfg: cfg, client: c, runtime: runtime, helpers: make(chan struct{}, maxHelpers), changed: make(chan struct{}, 1), cleanupInterval: cleanupInterval,
		unpacker: unpack.New(c, cfg.Log), splits: make(chan struct{}, maxSplits),
	}
}

// Run frees the files of the loads of a former daemon, and enforces the usage limit of the image disk until ctx ends. Without
// such a limit, it returns when the files are freed.
func (s *Store) Run(ctx context.Context) {
	var running sync.WaitGroup
	running.Go(func() { s.keepRemovingFormerLoads(ctx) })
	running.Go(func() { s.cleanUpImages(ctx) })
	running.Wait()
}

// Close cancels all pulls and waits for their end. It does not close the client.
func (s *Store) Close() { s.pulls.close() }

func ignoreNotFound(err error) error {
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}
