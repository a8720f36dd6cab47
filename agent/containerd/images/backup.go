package images

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path"
	"runtime"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// certificateFiles are the places in which distributions keep all trusted CA certificates, in the order of crypto/x509.
var certificateFiles = []string{
	"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/pki/tls/cacert.pem",
	"/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
}

// An imageFile is a file of this host with its path and its mode in an image.
type imageFile struct {
	source, target string
	mode           int64
}

// backupImage returns [backupspec.Image]. It makes the image if it is missing, or if one of its files has changed on this host.
func (s *Store) backupImage(ctx context.Context) (client.Image, error) {
	const ref = backupspec.Image
	unlock, err := s.changes.Lock(ctx, ref)
	if err != nil {
		return nil, err
	}
	defer unlock()
	files, version, err := s.backupFiles()
	if err != nil {
		return nil, taskstate.Reject(imageError(ref, err))
	}
	snapshotter, err := s.runtime.Snapshotter(ctx)
	if err != nil {
		return nil, err
	}
	img, err := s.present(ctx, ref, snapshotter)
	if err != nil || img.Labels()[labelSources] != version {
		if img, err = s.makeBackupImage(ctx, files, version, snapshotter); err != nil {
			return nil, imageError(ref, err)
		}
	}
	return img, s.markUsed(ctx, ref)
}

// backupFiles returns the files of the backup image, and a text that changes with them. It reads none of them.
func (s *Store) backupFiles() (files []imageFile, version string, err error) {
	restic, err := bundle.Find(backupspec.Restic, s.cfg.BundleDirs)
	if err != nil {
		return nil, "", fmt.Errorf("%s: %w", backupspec.Restic, err)
	}
	files = []imageFile{{bundle.Self, backupspec.CtlFile, 0o555}, {restic, backupspec.ResticFile, 0o555}}
	for _, name := range append([]string{os.Getenv("SSL_CERT_FILE")}, certificateFiles...) {
		if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
			files = append(files, imageFile{name, path.Join(backupspec.CertificateDir, "ca-certificates.crt"), 0o444})
			break
		}
	}
	for _, f := range files {
		var stat syscall.Stat_t
		if err := syscall.Stat(f.source, &stat); err != nil {
			return nil, "", fmt.Errorf("%s: %w", f.source, err)
		}
		version += fmt.Sprintf("%d:%d:%d;", stat.Ino, stat.Size, stat.Ctim.Nano())
	}
	return files, version, nil
}

// makeBackupImage stores, unpacks and names the image. It counts as pulled, so that the cleanup may remove it.
func (s *Store) makeBackupImage(ctx context.Context, files []imageFile, version, snapshotter string) (client.Image, error) {
	begin := time.Now()
	ctx, release, err := s.lease(ctx, map[string]string{labelLoadOwner: s.cfg.StateDir, labelLoadProcess: thisProcess})
	if err != nil {
		return nil, err
	}
	defer release(leases.SynchronousDelete)
	rec := images.Image{Name: backupspec.Image, Labels: map[string]string{labelSources: version, labelPulled: begin.UTC().Format(time.RFC3339Nano)}}
	if rec.Target, err = s.storeBackupImage(ctx, files); err != nil {
		return nil, err
	}
	img := client.NewImageWithPlatform(s.client, rec, runnable)
	if err := s.unpackStored(ctx, img, snapshotter); err != nil {
		return nil, err
	}
	s.cfg.Log.InfoContext(ctx, "image made", slog.String("image", rec.Name), slog.Duration("took", time.Since(begin)))
	return img, s.nameLoaded(ctx, rec)
}

// storeBackupImage returns the manifest. It links only the config, so the archive of the layer ends with the lease of ctx.
func (s *Store) storeBackupImage(ctx context.Context, files []imageFile) (desc imagespec.Descriptor, err error) {
	layer, err := s.storeBlob(ctx, imagespec.MediaTypeImageLayer, func(w io.Writer) error { return writeBackupLayer(w, files) })
	if err != nil {
		return desc, err
	}
	config, err := s.storeBlob(ctx, imagespec.MediaTypeImageConfig, encodesJSON(imagespec.Image{
		Platform: imagespec.Platform{OS: runtime.GOOS, Architecture: runtime.GOARCH},
		Config:   imagespec.ImageConfig{Entrypoint: []string{backupspec.CtlFile, backupspec.Command}},
		RootFS:   imagespec.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}},
	}))
	if err != nil {
		return desc, err
	}
	manifest := imagespec.Manifest{MediaType: imagespec.MediaTypeImageManifest, Config: config, Layers: []imagespec.Descriptor{layer}}
	manifest.SchemaVersion = 2
	link := content.WithLabels(map[string]string{"containerd.io/gc.ref.content.config": config.Digest.String()})
	return s.storeBlob(ctx, manifest.MediaType, encodesJSON(manifest), link)
}

func encodesJSON(value any) func(io.Writer) error {
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(value) }
}

// storeBlob adds the output of write to containerd's content.
func (s *Store) storeBlob(ctx context.Context, mediaType string, write func(io.Writer) error, opts ...content.Opt) (desc imagespec.Descriptor, err error) {
	blob, err := s.client.ContentStore().Writer(ctx, content.WithRef(id.New().String()))
	if err != nil {
		return desc, err
	}
	defer blob.Close()
	sum := digest.Canonical.Digester()
	w := bufio.NewWriterSize(io.MultiWriter(blob, sum.Hash()), 1<<20) // each write waits for an answer
	if err := write(w); err != nil {
		return desc, err
	}
	if err := w.Flush(); err != nil {
		return desc, err
	}
	status, err := blob.Status()
	if err != nil {
		return desc, err
	}
	if err := blob.Commit(ctx, status.Offset, sum.Digest(), opts...); err != nil && !errdefs.IsAlreadyExists(err) {
		return desc, err
	}
	return imagespec.Descriptor{MediaType: mediaType, Digest: sum.Digest(), Size: status.Offset}, nil
}

func writeBackupLayer(w io.Writer, files []imageFile) error {
	archive := tar.NewWriter(w)
	for _, dir := range []string{"/bin", "/etc", "/etc/ssl", backupspec.CertificateDir, backupspec.DataDir, backupspec.TempDir} {
		header := &tar.Header{Typeflag: tar.TypeDir, Name: dir[1:], Mode: 0o755}
		if dir == backupspec.TempDir {
			header.Mode = 0o1777
		}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
	}
	for _, f := range files {
		if err := f.addTo(archive); err != nil {
			return err
		}
	}
	return archive.Close()
}

func (f imageFile) addTo(archive *tar.Writer) error {
	file, err := os.Open(f.source)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := archive.WriteHeader(&tar.Header{Name: f.target[1:], Mode: f.mode, Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.Copy(archive, file)
	return err
}
