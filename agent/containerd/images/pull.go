package images

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ImageFor returns the unpacked image ref for a task of a service. It uses a local image without
// checking whether the tag has changed in the registry. While the registry is away, the result
// can have another name, see substitute. ctx must have the namespace of the runtime. auth may be nil.
func (s *Store) ImageFor(ctx context.Context, ref string, service id.ID, auth *modelv1.RegistryAuth) (client.Image, error) {
	if ref == backupspec.Image {
		return s.backupImage(ctx)
	}
	img, pulled, err := s.pullMissing(ctx, ref, auth)
	if errors.As(err, new(awayError)) {
		img, err = s.substitute(ctx, ref, service, err)
	}
	if err != nil {
		return nil, err
	}
	if err := checkPlatform(ctx, img); err != nil {
		return nil, err
	}
	if err := s.checkAccess(ctx, img, service, auth, pulled); err != nil {
		return nil, err
	}
	return img, s.markUsed(ctx, img.Name())
}

// LocalImage returns an image that this host has, unpacked, or a not-found error. It does not ask a registry, and does not check
// who may run the image: name must be from a result of [Store.ImageFor]. ctx must have the namespace of the runtime.
func (s *Store) LocalImage(ctx context.Context, name string) (client.Image, error) {
	snapshotter, err := s.runtime.Snapshotter(ctx)
	if err != nil {
		return nil, err
	}
	return s.present(ctx, name, snapshotter)
}

// pullMissing returns the image ref, and pulls it if it is missing.
func (s *Store) pullMissing(ctx context.Context, ref string, auth *modelv1.RegistryAuth) (img client.Image, pulled bool, err error) {
	snapshotter, err := s.runtime.Snapshotter(ctx)
	if err != nil {
		return nil, false, err
	}
	if img, err = s.present(ctx, ref, snapshotter); errdefs.IsNotFound(err) {
		if err = s.nameByDigest(ctx, ref); err == nil {
			img, err = s.present(ctx, ref, snapshotter)
		}
	}
	if err == nil || !errdefs.IsNotFound(err) {
		return img, false, err
	}
	creds := credentialsFor(ref, auth)
	// Services with different credentials do not share a download, because one may have
	// no access to the image.
	err = s.pulls.do(ctx, ref+" "+creds.digest(), func(ctx context.Context) error {
		return s.pull(ctx, ref, creds, snapshotter)
	})
	if err != nil {
		return nil, false, err
	}
	img, err = s.present(ctx, ref, snapshotter)
	return img, true, err
}

// present returns the image if it is complete, and unpacks it if necessary. Otherwise it
// returns a not-found error.
func (s *Store) present(ctx context.Context, ref, snapshotter string) (client.Image, error) {
	rec, err := s.client.ImageService().Get(ctx, ref)
	if err != nil {
		return nil, imageError(ref, err)
	}
	available, _, _, _, err := images.Check(ctx, s.client.ContentStore(), rec.Target, runnable)
	if err != nil {
		return nil, imageError(ref, err)
	}
	img := client.NewImageWithPlatform(s.client, rec, runnable)
	unpacked, err := img.IsUnpacked(ctx, snapshotter)
	if err != nil {
		return nil, imageError(ref, err)
	}
	switch {
	case unpacked:
		return img, nil
	case !available:
		return nil, fmt.Errorf("image %s: parts of it are missing: %w", ref, errdefs.ErrNotFound)
	}
	ctx, release, err := s.lease(ctx, nil)
	if err != nil {
		return nil, imageError(ref, err)
	}
	defer release()
	if err := s.unpackStored(ctx, img, snapshotter); err != nil {
		return nil, imageError(ref, err)
	}
	return img, nil
}

func imageError(ref string, err error) error {
	if exec.Unavailable(err) {
		return fmt.Errorf("image %s: %w: %w", ref, exec.ErrUnavailable, err)
	}
	return fmt.Errorf("image %s: %w", ref, err)
}

// pull downloads and unpacks an image. Its attempts share one lease, so each continues where the last one has stopped.
func (s *Store) pull(ctx context.Context, ref string, creds credentials, snapshotter string) error {
	ctx, release, err := s.lease(ctx, nil)
	if err != nil {
		return imageError(ref, err)
	}
	defer release()
	progress := s.downloads.begin(ref)
	defer s.downloads.end(progress)
	received := func() uint64 { return s.received(ctx, progress) }
	begin := time.Now()
	err = whileReceiving(ctx, received, func(ctx context.Context) error {
		return retry(ctx, received, func() error {
			return s.withLogin(ctx, ref, creds, func(creds credentials) error { return s.pullOnce(ctx, progress, creds, snapshotter) })
		})
	})
	s.recordPull(time.Since(begin), err)
	if errors.Is(err, errStalled) {
		return registryAway(fmt.Errorf("image %s: %w", shortReference(ref), err))
	}
	if err == nil {
		wait.Notify(s.changed)
		s.cfg.Log.InfoContext(ctx, "image pulled", slog.String("image", ref), slog.Duration("took", time.Since(begin)))
	}
	return err
}

func (s *Store) recordPull(took time.Duration, err error) {
	if err != nil {
		s.pullFailed.Inc()
		return
	}
	s.pullTook.Observe(took)
}

// PullStats returns the durations of the successful pulls, including unpacking, and the number of failed pulls.
func (s *Store) PullStats() (took meter.Histogram, failed uint64) {
	return s.pullTook.Read(), s.pullFailed.Value()
}

// pullOnce is one attempt of a pull. It returns the errors of containerd's client.
func (s *Store) pullOnce(ctx context.Context, progress *download, creds credentials, snapshotter string) error {
	labels := map[string]string{labelPulled: time.Now().UTC().Format(time.RFC3339Nano)}
	if creds.ofService() {
		labels[labelServices] = privateImage
	}
	layers := &layerSource{Resolver: s.resolver(ctx, creds), download: progress, store: s}
	_, err := s.client.Pull(ctx, progress.image,
		client.WithResolver(layers),
		client.WithPlatformMatcher(runnable),
		client.WithPullLabels(labels),
		client.WithImageHandlerWrapper(func(fetch images.Handler) images.Handler { return layers.unpacking(limitParts(fetch), snapshotter) }))
	return err
}

const (
	// leaseTimeout limits the deletion of a lease.
	leaseTimeout = 5 * time.Second
	// leaseLifetime is the time after which containerd ends a lease itself. Until then, the pull after a crash finds the layers again.
	leaseLifetime = 24 * time.Hour
)

// Lease returns a context whose layers and snapshots are safe from containerd's garbage collection until the caller calls release.
// ctx must have the namespace of the runtime.
func (s *Store) Lease(ctx context.Context) (leased context.Context, release func(), err error) {
	leased, end, err := s.lease(ctx, nil)
	if err != nil {
		return nil, nil, err
	}
	return leased, func() { end() }, nil
}

// lease returns a context in which containerd keeps all layers until the caller calls
// release. The lease of client.Pull itself stays for a day after a cancelled pull,
// because the client deletes it with the cancelled context.
//
// A cancelled ctx does not interrupt the creation: containerd could have created the lease
// already, and nothing would delete it.
func (s *Store) lease(ctx context.Context, labels map[string]string) (leased context.Context, release func(...leases.DeleteOpt), err error) {
	created, _, err := s.client.WithLease(context.WithoutCancel(ctx), leases.WithRandomID(), leases.WithLabels(labels), leases.WithExpiration(leaseLifetime))
	if err != nil {
		return nil, nil, err
	}
	lease, _ := leases.FromContext(created)
	leased = leases.WithLease(ctx, lease)
	return leased, func(opts ...leases.DeleteOpt) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(leased), leaseTimeout)
		defer cancel()
		if err := s.client.LeasesService().Delete(ctx, leases.Lease{ID: lease}, opts...); ignoreNotFound(err) != nil {
			s.cfg.Log.WarnContext(ctx, "deleting the lease of a pull failed; its layers stay for a day", slog.Any("err", err))
		}
	}, nil
}

// checkPlatform rejects an image that this host cannot run. A pull checks the platform
// only if the image has an index.
func checkPlatform(ctx context.Context, img client.Image) error {
	about, err := img.Spec(ctx)
	if err != nil {
		return imageError(img.Name(), err)
	}
	if about.Architecture == "" || runnable.Match(platforms.Normalize(about.Platform)) {
		return nil
	}
	return taskstate.Reject(fmt.Errorf("image %s is for %s, this node runs %s",
		shortReference(img.Name()), platforms.Format(about.Platform), platforms.Format(hostPlatform())))
}
