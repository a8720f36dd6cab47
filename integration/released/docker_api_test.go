package released

import (
	"bufio"
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// TestDockerAPIKeepsKeysAndValues sends the requests of output/docker-api/routes.tsv, as
// TestOutputKeepsKeysAndValues runs commands.
func TestDockerAPIKeepsKeysAndValues(t *testing.T) {
	eachRelease(t, func(r release) {
		if !r.has("output", "docker-api") {
			return // the release did not serve it
		}
		cc, err := rpc.DialUnix(r.serve(r.replayAsRecorded()).socket)
		if err != nil {
			r.Fatal(err)
		}
		defer cc.Close()
		api := dockerapi.New(dockerapi.Config{Control: controlv1.NewControlClient(cc), Log: slog.New(slog.DiscardHandler)}).Handler()
		r.checkPing(api)
		varies := r.varying()
		exec := ""
		for _, row := range r.table(6, "output", "docker-api", "routes.tsv") {
			file, method, path, status, same := row[0], row[1], row[2], row[3], row[4] == "state"
			if strings.Contains(path, "?version=") {
				path = currentVersion.ReplaceAllString(path, "?version="+objectVersion(r, api, path))
			}
			w := send(r, api, method, execID.ReplaceAllString(path, exec), row[5])
			if file == "exec-create.json" {
				exec = "/exec/" + member(r, w.Body.Bytes(), "Id")
			}
			if strconv.Itoa(w.Code) != status {
				r.Errorf("%s %s: status %d, was %s: %s", method, path, w.Code, status, w.Body)
				continue
			}
			was, now := parseJSON(r.T, r.read("output", "docker-api", file)), parseJSON(r.T, w.Body.Bytes())
			dropDefaultNetwork(was, r.isolatedNetwork())
			switch file {
			case "container.json":
				fillNulls(was[0], now[0], "HostConfig", "GroupAdd", "MemorySwappiness", "PidsLimit", "Ulimits")
			case "info.json":
				fillNulls(was[0], now[0], "Plugins", "Log", "Network", "Volume")
			}
			vary := varies["docker-api/"+file]
			for _, fault := range missingKeys(shapeOf(was), shapeOf(now), vary) {
				r.Errorf("%s %s: %s", method, path, fault)
			}
			if same {
				r.skipRotations(was, now)
				for _, fault := range vary.differences(was, now, "") {
					r.Errorf("%s %s: %s", method, path, fault)
				}
			}
		}
	})
}

// skipRotations corrects the PreviousSpec in the answers of a released version. After a rotation or a forced restart, it had the
// settings from before that change, so a client that sent it back restored an old secret. It must now have the current secrets.
func (r release) skipRotations(was, now any) {
	if list, is := was.([]any); is {
		nowList, _ := now.([]any)
		for i := range min(len(list), len(nowList)) {
			r.skipRotations(list[i], nowList[i])
		}
		return
	}
	at := func(v any, keys ...string) any {
		for _, key := range keys {
			object, _ := v.(map[string]any)
			v = object[key]
		}
		return v
	}
	current, previous := at(now, "Spec", "TaskTemplate"), at(now, "PreviousSpec", "TaskTemplate")
	recorded, _ := at(was, "PreviousSpec").(map[string]any)
	hasFiles := at(current, "ContainerSpec", "Secrets") != nil || at(current, "ContainerSpec", "Configs") != nil
	if recorded == nil || previous == nil || !hasFiles && fmt.Sprint(at(current, "ForceUpdate")) == "0" {
		return
	}
	if got, want := at(previous, "ContainerSpec", "Secrets"), at(current, "ContainerSpec", "Secrets"); got != nil && !reflect.DeepEqual(got, want) {
		r.Errorf("service %v: PreviousSpec has the secrets %v, want the current ones, %v", at(now, "Spec", "Name"), got, want)
	}
	recorded["TaskTemplate"] = previous
}

// dropDefaultNetwork corrects the answers of a released version. It listed the network isolated in the spec of a service without
// networks, so programs that compare specs replaced the service in each run.
func dropDefaultNetwork(v any, isolated string) {
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			dropDefaultNetwork(item, isolated)
		}
	case map[string]any:
		if reflect.DeepEqual(v["Networks"], []any{map[string]any{"Target": isolated}}) {
			delete(v, "Networks")
		}
		for _, item := range v {
			dropDefaultNetwork(item, isolated)
		}
	}
}

// fillNulls corrects a part of the answer of a released version. It had null for some settings of a container that were set, and
// for the drivers of a node.
func fillNulls(was, now any, part string, keys ...string) {
	old, _ := was.(map[string]any)[part].(map[string]any)
	today, _ := now.(map[string]any)[part].(map[string]any)
	for _, key := range keys {
		if old[key] == nil {
			old[key] = today[key]
		}
	}
}

// isolatedNetwork returns the id of the network isolated in the stored swarm.
func (r release) isolatedNetwork() string {
	for _, n := range parseJSON(r.T, r.read("output", "docker-api", "networks.json")) {
		if fields, _ := n.(map[string]any); fields["Name"] == "isolated" {
			return keyOf(n)
		}
	}
	return ""
}

// execID matches the id of a program in a path, and currentVersion the version of an object. They are other ones in each swarm.
var (
	execID         = regexp.MustCompile(`/exec/[0-9a-f]{64}`)
	currentVersion = regexp.MustCompile(`\?version=\d+`)
)

func send(r release, api http.Handler, method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	api.ServeHTTP(w, httptest.NewRequestWithContext(r.Context(), method, path, strings.NewReader(body)))
	return w
}

// objectVersion returns the present version of the service or cluster volume that an update changes.
func objectVersion(r release, api http.Handler, path string) string {
	r.Helper()
	path, _, _ = strings.Cut(path, "?")
	w := send(r, api, http.MethodGet, strings.TrimSuffix(path, "/update"), "")
	if strings.HasPrefix(path, "/volumes/") {
		return member(r, w.Body.Bytes(), "ClusterVolume", "Version", "Index")
	}
	return member(r, w.Body.Bytes(), "Version", "Index")
}

// member returns a value in a JSON object as text.
func member(r release, text []byte, path ...string) string {
	r.Helper()
	v := parseJSON(r.T, text)[0]
	for _, k := range path {
		fields, _ := v.(map[string]any)
		v = fields[k]
	}
	return fmt.Sprint(v)
}

// checkPing compares the headers from which clients choose their version.
func (r release) checkPing(api http.Handler) {
	r.Helper()
	was, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(r.read("output", "docker-api", "_ping.txt"))), nil)
	if err != nil {
		r.Fatal(err)
	}
	defer was.Body.Close()
	w := send(r, api, http.MethodGet, "/_ping", "")
	for name := range was.Header {
		switch name {
		case "Date", "Content-Length", "Server": // the HTTP server sets the first two, and the last has the version
			continue
		}
		if got, want := w.Header().Get(name), was.Header.Get(name); got != want {
			r.Errorf("GET /_ping: header %s is %q, was %q", name, got, want)
		}
	}
}
