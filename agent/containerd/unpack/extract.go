package unpack

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/tarcopy"
)

const (
	// pipeBuffer is the size of the parts in which a layer passes from one goroutine to the next.
	pipeBuffer = 256 << 10
	// layerMemory covers the buffers of one download and its extraction, in bytes.
	layerMemory = 2 << 20
	// maxZstdWindow is the largest window that the usual levels of zstd use. containerd unpacks a layer with a larger one.
	maxZstdWindow = 8 << 20
	// Before its digest is known, a layer may expand to maxEarlyFactor times its size, plus minEarlyBytes. containerd unpacks a
	// larger one after the download, so that a wrong answer of a registry cannot fill the disk.
	maxEarlyFactor = 20
	minEarlyBytes  = 16 << 20
)

func isZstd(blob imagespec.Descriptor) bool { return strings.HasSuffix(blob.MediaType, "zstd") }

// memoryFor returns the part of memoryBudget that a layer needs.
func memoryFor(blob imagespec.Descriptor) int64 {
	if isZstd(blob) {
		return 2*layerMemory + maxZstdWindow
	}
	return layerMemory
}

// extract writes the files of a layer to a snapshot without a parent. It returns nil only if the uncompressed layer has the right
// digest and the files are on the disk. early means that the digest of blob is not known yet.
func extract(ctx context.Context, l layer, mounts []mount.Mount, blob *bufio.Reader, early bool) error {
	if len(mounts) != 1 || mounts[0].Type != "bind" {
		return errors.New("its snapshot is not a directory")
	}
	dir, err := os.Open(mounts[0].Source) // first, because syncfs reports only the write errors since the opening
	if err != nil {
		return err
	}
	defer dir.Close()
	tree, err := tarcopy.OpenRoot(dir.Name())
	if err != nil {
		return err
	}
	defer tree.Close() //nolint:errcheck // it is only a directory
	limit := int64(math.MaxInt64)
	if early {
		limit = min(l.Blob.Size, limit/2/maxEarlyFactor)*maxEarlyFactor + minEarlyBytes
	}
	archive := produce(func(w io.Writer) error { return decompress(w, blob, l, limit) })
	defer archive.end()
	defer context.AfterFunc(ctx, archive.end)() // a caller cancels when the disk is nearly full
	if err := tree.ExtractLayer(archive, l.parent == ""); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, archive); err != nil { // the result of decompress follows the last byte
		return err
	}
	return unix.Syncfs(int(dir.Fd())) //nolint:gosec // a descriptor is small
}

// decompress copies up to limit bytes of a layer without its compression, and returns an error unless they have the right digest.
// gzip has a faster loop for exactly the type of from.
func decompress(to io.Writer, from *bufio.Reader, l layer, limit int64) error {
	blob := io.Reader(from)
	switch {
	case isZstd(l.Blob):
		plain, err := zstd.NewReader(from, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindow))
		if err != nil {
			return err
		}
		defer plain.Close()
		blob = plain
	case strings.HasSuffix(l.Blob.MediaType, "gzip"):
		plain, err := gzip.NewReader(from)
		if err != nil {
			return err
		}
		blob = plain
	}
	sum := digest.Canonical.Digester()
	n, err := io.Copy(to, io.TeeReader(io.LimitReader(blob, limit), sum.Hash()))
	switch {
	case err != nil:
		return err
	case n == limit:
		return fmt.Errorf("it expands to more than %d bytes", limit)
	case sum.Digest() != l.Diff.Digest:
		return fmt.Errorf("it has the digest %s, want %s", sum.Digest(), l.Diff.Digest)
	}
	return nil
}

// copyStored copies a stored layer from an offset to its end. It reads the file in containerd's directory blobs, because the API
// takes more CPU time than the extraction.
func copyStored(to io.Writer, blobs string, blob digest.Digest, offset int64) error {
	if err := blob.Validate(); err != nil {
		return err
	}
	file, err := os.Open(filepath.Join(blobs, blob.Algorithm().String(), blob.Encoded()))
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.Copy(to, io.NewSectionReader(file, offset, math.MaxInt64-offset))
	return err
}

// A product is the output of a goroutine, followed by its error.
type product struct {
	*bufio.Reader
	pipe  *io.PipeReader
	ended chan struct{}
}

// produce runs write in a goroutine. The caller must call end.
func produce(write func(io.Writer) error) *product {
	r, w := io.Pipe()
	p := &product{Reader: bufio.NewReaderSize(r, pipeBuffer), pipe: r, ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		buffered := bufio.NewWriterSize(w, pipeBuffer)
		err := write(buffered)
		if err == nil {
			err = buffered.Flush()
		}
		_ = w.CloseWithError(err) // never fails
	}()
	return p
}

// end makes further writes of the goroutine fail, and waits for its end.
func (p *product) end() {
	_ = p.pipe.Close() // never fails
	<-p.ended
}

// A lossyWriter drops the bytes that its writer does not take, so that a download continues after its extraction has failed.
type lossyWriter struct {
	to      io.Writer
	written int64
}

func (w *lossyWriter) Write(p []byte) (int, error) {
	n, _ := w.to.Write(p) // the reader knows the cause
	w.written += int64(n)
	return len(p), nil
}
