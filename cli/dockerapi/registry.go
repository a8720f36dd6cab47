package dockerapi

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// resolveTimeout limits the wait for the digest of an image. Clients then continue without it.
const resolveTimeout = 5 * time.Second

// readRegistryAuth returns the credentials in a request for the registry of an image, or nil if there are
// none. Its errors do not quote them.
func readRegistryAuth(r *http.Request, image string) (*modelv1.RegistryAuth, error) {
	auth, err := parseRegistryAuth(r.Header.Get(registry.AuthHeader))
	if auth == nil || err != nil {
		return nil, err
	}
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "image %q: %v", rpc.OneLine(image, 60), err)
	}
	auth.Registry = reference.Domain(named)
	return auth, nil
}

// parseRegistryAuth parses the header with credentials: JSON in base64, of both alphabets and with or
// without padding.
func parseRegistryAuth(header string) (*modelv1.RegistryAuth, error) {
	text := strings.TrimRight(strings.NewReplacer("+", "-", "/", "_").Replace(strings.TrimSpace(header)), "=")
	raw, err := base64.RawURLEncoding.DecodeString(text)
	var c registry.AuthConfig
	if len(raw) > 0 && err == nil {
		err = json.Unmarshal(raw, &c)
	}
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "header %s: want JSON in base64", registry.AuthHeader)
	}
	return authFromDocker(c), nil
}

// authFromDocker translates credentials, and returns nil if there are none.
func authFromDocker(c registry.AuthConfig) *modelv1.RegistryAuth {
	if c.Password == "" && c.IdentityToken == "" && c.RegistryToken == "" {
		return nil
	}
	return &modelv1.RegistryAuth{
		Username: c.Username, Password: []byte(c.Password), IdentityToken: []byte(c.IdentityToken), RegistryToken: []byte(c.RegistryToken),
	}
}

// loginTimeout limits the wait for a registry that checks a login.
const loginTimeout = 15 * time.Second

// login checks the credentials of "docker login", which then stores them on the user's machine. The server
// keeps nothing.
func (s *Server) login(r *http.Request) (response, error) {
	var in registry.AuthConfig
	if _, err := readSmallBody(r, &in); err != nil { // every role may check credentials
		return response{}, err
	}
	auth := authFromDocker(in)
	if auth == nil {
		return response{}, rpc.Errorf(errdefs.ErrInvalidArgument, "login: the password is missing")
	}
	auth.Registry = registryName(in.ServerAddress)
	if s.checkLogin == nil {
		return response{body: registry.AuthResponse{Status: "Login not checked: nodes use it when they pull images"}}, nil
	}
	ctx, stop := context.WithTimeout(r.Context(), loginTimeout)
	defer stop()
	if err := s.checkLogin(ctx, auth); err != nil {
		return response{}, err
	}
	return response{body: registry.AuthResponse{Status: "Login Succeeded"}}, nil
}

// registryName returns the name of a registry in image references. Clients send a name or a URL, and for
// Docker Hub that of its first API.
func registryName(address string) string {
	_, rest, isURL := strings.Cut(address, "://")
	if !isURL {
		rest = address
	}
	name, _, _ := strings.Cut(rest, "/")
	if name == "" || name == "index.docker.io" || name == "registry-1.docker.io" {
		return "docker.io"
	}
	return strings.ToLower(name)
}

// resolveImage asks the registry of an image for its digest, with the credentials in r.
func (s *Server) resolveImage(r *http.Request, req *controlv1.ResolveImageRequest, limit time.Duration) (resp *controlv1.ResolveImageResponse, err error) {
	if req.RegistryAuth, err = readRegistryAuth(r, req.GetImage()); err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(r.Context(), limit)
	defer stop()
	return s.source().resolveImage(ctx, req)
}

// pullTimeout limits the wait for the registry of a pull, which then fails.
const pullTimeout = 30 * time.Second

// pullImage answers "docker pull" with the digest of the image, and downloads nothing. Deployments begin with a pull to
// check the image, and then update a service.
func (s *Server) pullImage(w http.ResponseWriter, r *http.Request) {
	var resp *controlv1.ResolveImageResponse
	image, err := imageToPull(r)
	if err == nil {
		resp, err = s.resolveImage(r, &controlv1.ResolveImageRequest{Image: image}, pullTimeout)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	_, found, _ := strings.Cut(resp.GetImage(), "@")
	w.Header().Set("Content-Type", "application/json")
	for _, line := range []string{"Digest: " + found, "Status: Found " + familiarImage(image) + "; the nodes pull it when their tasks need it"} {
		_ = json.NewEncoder(w).Encode(jsonstream.Message{Status: line}) // fails if the client has disconnected
	}
}

// imageToPull returns the image that a request names. As in Docker, the parameter tag replaces the tag in the name, and can
// be a digest. No tag means latest.
func imageToPull(r *http.Request) (string, error) {
	image, tag := r.URL.Query().Get("fromImage"), r.URL.Query().Get("tag")
	if image == "" { // "docker import"
		return "", refuseRoute(r)
	}
	named, err := reference.ParseNormalizedNamed(image)
	switch {
	case err != nil, tag == "":
	case strings.Contains(tag, ":"):
		named, err = reference.WithDigest(reference.TrimNamed(named), digest.Digest(tag))
	default:
		named, err = reference.WithTag(reference.TrimNamed(named), tag)
	}
	if err != nil {
		return "", rpc.Errorf(errdefs.ErrInvalidArgument, "image %q with the tag %q: %s", rpc.OneLine(image, 60), rpc.OneLine(tag, 80), rpc.OneLine(err.Error(), 200))
	}
	return reference.TagNameOnly(named).String(), nil
}

// getDistribution returns the digest that an image has in its registry now, and its platforms.
func (s *Server) getDistribution(r *http.Request) (response, error) {
	image, ok := strings.CutSuffix(r.PathValue("image"), "/json")
	if !ok {
		return response{}, refuseRoute(r)
	}
	resp, err := s.resolveImage(r, &controlv1.ResolveImageRequest{Image: image, Platforms: true}, resolveTimeout)
	if err != nil {
		return response{}, err
	}
	_, text, _ := strings.Cut(resp.GetImage(), "@")
	out := registry.DistributionInspect{Descriptor: ocispec.Descriptor{Digest: digest.Digest(text)}, Platforms: []ocispec.Platform{}}
	for _, p := range resp.GetPlatforms() {
		system, rest, _ := strings.Cut(p, "/")
		architecture, variant, _ := strings.Cut(rest, "/")
		out.Platforms = append(out.Platforms, ocispec.Platform{OS: system, Architecture: architecture, Variant: variant})
	}
	return response{body: out}, nil
}
