package dockerapi

import (
	"archive/tar"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"strings"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/grpc"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// The functions in this file serve "docker cp".

const (
	// statHeader is the header with the description of a file, as JSON in base64.
	statHeader = "X-Docker-Container-Path-Stat"
	// maxLinks limits how many links the server follows to find the target of a link. Each needs a call.
	maxLinks = 10
	// archivePart is the most data of an archive in one message, in bytes.
	archivePart = 64 << 10
)

// getArchive sends a file or directory of a container as a tar archive. The answer to a HEAD request has only the
// description of the file.
func (s *Server) getArchive(w http.ResponseWriter, r *http.Request) {
	ctx, stop := context.WithCancel(r.Context())
	defer stop() // ends the copy
	a, stat, err := s.openArchive(ctx, r.PathValue("id"), r.URL.Query().Get("path"))
	if err != nil {
		writeError(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/x-tar")
	w.Header().Set(statHeader, stat)
	if r.Method == http.MethodHead {
		return
	}
	if err := a.send(w); err != nil {
		s.log.LogAttrs(ctx, slog.LevelWarn, "copying files to a client failed", slog.Any("err", err))
		panic(http.ErrAbortHandler) // closes the connection, so that the client does not take a part for the whole
	}
}

// openArchive begins to copy a file or directory of a container. It also returns the value of statHeader.
func (s *Server) openArchive(ctx context.Context, ref, name string) (*archive, string, error) {
	v, err := s.containerToEnter(ctx, ref)
	if err != nil {
		return nil, "", err
	}
	task := idText(v.GetTask().GetId())
	a, err := openArchive(ctx, s.api, task, name)
	if err != nil {
		return nil, "", err
	}
	h := a.first
	stat := container.PathStat{Name: baseName(name), Size: h.Size, Mode: h.FileInfo().Mode(), Mtime: h.ModTime}
	if h.Typeflag == tar.TypeSymlink {
		stat.LinkTarget = linkTarget(ctx, s.api, task, path.Join("/", name), h.Linkname)
	}
	text, err := json.Marshal(stat)
	return a, base64.StdEncoding.EncodeToString(text), err
}

// linkTarget returns the path of the file to which a link leads through other links. The file need not exist.
func linkTarget(ctx context.Context, api controlv1.ControlClient, task, link, target string) string {
	ctx, stop := context.WithCancel(ctx)
	defer stop() // ends the copies, which are only begun
	for range maxLinks {
		if !path.IsAbs(target) {
			target = path.Join(path.Dir(link), target)
		}
		link = path.Clean(target)
		a, err := openArchive(ctx, api, task, link)
		if err != nil || a.first.Typeflag != tar.TypeSymlink {
			break
		}
		target = a.first.Linkname
	}
	return link
}

// An archive is a file or directory of a container, as its node sends it.
type archive struct {
	path    string // in the container
	stream  io.Reader
	entries *tar.Reader // of stream
	first   *tar.Header // has been read
}

func openArchive(ctx context.Context, api controlv1.ControlClient, task, name string) (*archive, error) {
	stream, err := api.CopyFrom(ctx, &controlv1.CopyFromRequest{Ref: task, Path: name})
	if err != nil {
		return nil, err
	}
	a := &archive{path: name, stream: &archiveStream{stream: stream}}
	a.entries = tar.NewReader(a.stream)
	a.first, err = a.entries.Next()
	if errors.Is(err, io.EOF) {
		err = fmt.Errorf("copy %s: the node sent no file", name)
	}
	return a, err
}

// send writes the archive with the names that Docker's clients expect.
func (a *archive) send(w io.Writer) error {
	out := tar.NewWriter(w)
	for h, err := a.first, error(nil); !errors.Is(err, io.EOF); h, err = a.entries.Next() {
		if err != nil {
			return err
		}
		h.Name = entryName(a.path, h.Name)
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.Copy(out, a.entries); err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, a.stream); err != nil { // an error of the node comes after the archive
		return err
	}
	return out.Close()
}

// baseName returns the last part of a path: "." for "/etc/.", and "/" for the root directory.
func baseName(name string) string {
	if name == "." || strings.HasSuffix(name, "/.") {
		return "."
	}
	return path.Base(path.Join("/", name))
}

// entryName returns the name of an entry in the archive of a path. The docker command replaces baseName at its
// beginning, so the contents of a directory begin with "./", and those of the root directory with "/".
func entryName(name, entry string) string {
	below := strings.TrimPrefix(path.Clean("/"+entry), "/")
	if path.Join("/", name) != "/" {
		_, below, _ = strings.Cut(below, "/") // the node's archive begins with the name of the file
	}
	out := baseName(name)
	if below != "" {
		out = strings.TrimSuffix(out, "/") + "/" + below
	}
	if strings.HasSuffix(entry, "/") && !strings.HasSuffix(out, "/") {
		out += "/"
	}
	return out
}

// An archiveStream reads the archive from the messages of a node.
type archiveStream struct {
	stream grpc.ServerStreamingClient[controlv1.CopyFromResponse]
	data   []byte
}

func (s *archiveStream) Read(p []byte) (int, error) {
	for len(s.data) == 0 {
		m, err := s.stream.Recv()
		if err != nil {
			return 0, err
		}
		s.data = m.GetData()
	}
	n := copy(p, s.data)
	s.data = s.data[n:]
	return n, nil
}

// putArchive writes the files of a tar archive into a directory of a container.
func (s *Server) putArchive(r *http.Request) (response, error) {
	v, err := s.containerToEnter(r.Context(), r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	ctx, stop := context.WithCancel(r.Context())
	defer stop()
	stream, err := s.api.CopyTo(ctx)
	if err != nil {
		return response{}, err
	}
	start := &controlv1.CopyToStart{Ref: idText(v.GetTask().GetId()), Path: r.URL.Query().Get("path"), KeepOwner: isSet(r, "copyUIDGID")}
	if err := stream.Send(&controlv1.CopyToRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the reason
		return response{}, err
	}
	if _, err := stream.Recv(); err != nil {
		return response{}, err
	}
	if err := sendArchive(stream, r.Body); err != nil {
		return response{}, err
	}
	m, err := stream.Recv()
	if err == nil && !m.GetDone() || errors.Is(err, io.EOF) {
		err = errors.New("the node did not confirm the copy")
	}
	return response{}, err
}

// sendArchive sends an archive to a node until its end, or until the node has refused it. The node's answer has the reason.
func sendArchive(stream grpc.BidiStreamingClient[controlv1.CopyToRequest, controlv1.CopyToResponse], from io.Reader) error {
	data := make([]byte, archivePart)
	for {
		n, err := from.Read(data)
		if n > 0 && stream.Send(&controlv1.CopyToRequest{Data: data[:n]}) != nil {
			return nil
		}
		if errors.Is(err, io.EOF) {
			_ = stream.Send(&controlv1.CopyToRequest{End: true}) // fails if the node has refused the archive
			return nil
		}
		if err != nil {
			return fmt.Errorf("read the archive of the client: %w", err)
		}
	}
}
