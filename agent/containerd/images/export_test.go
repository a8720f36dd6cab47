package images

import (
	"context"
	"io"
	"time"

	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CleanUpOften makes Run check the image disk at a short interval, and treat any disk
// usage as too high. Call it before Run.
func (s *Store) CleanUpOften() {
	s.cleanupInterval = 10 * time.Millisecond
	s.cfg.CleanupAbove = -1
}

// FreeDiskSpace calls freeDiskSpace with the given disk usage.
func (s *Store) FreeDiskSpace(ctx context.Context, usage func(context.Context) (free, total uint64, err error)) error {
	return s.freeDiskSpace(ctx, usage)
}

// LoadImagesWithSpace calls LoadImages with the given free space of the disk.
func (s *Store) LoadImagesWithSpace(ctx context.Context, file io.Reader, space func() (free uint64, known bool)) error {
	_, err := s.loadImages(s.runtime.WithNamespace(ctx), file, space)
	return err
}

// PullSpareWithUsage calls PullSpare with the given disk usage.
func (s *Store) PullSpareWithUsage(ctx context.Context, ref string, service id.ID, auth *modelv1.RegistryAuth, usage diskUsage) error {
	return s.pullSpare(ctx, ref, service, auth, usage)
}

// PullWaiters returns the number of callers that wait for pulls.
func (s *Store) PullWaiters() (n int) {
	s.pulls.mu.Lock()
	defer s.pulls.mu.Unlock()
	for _, p := range s.pulls.running {
		n += p.waiters
	}
	return n
}

// HostVariant returns the variant of the platform of this host, such as "v3".
func HostVariant() string { return hostPlatform().Variant }

// RemoveImageForTest removes one image, and all data that no other image needs.
func (s *Store) RemoveImageForTest(ctx context.Context, name string) error {
	_, err := s.removeImage(ctx, &localv1.Image{Name: name})
	return err
}

// RemoveFormerLoads calls removeFormerLoads.
func (s *Store) RemoveFormerLoads(ctx context.Context) error { return s.removeFormerLoads(ctx) }
