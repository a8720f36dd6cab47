package server

import (
	"bytes"
	"compress/gzip"
	"flag"
	"html"
	"io/fs"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/cli/ui/view"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// goldenPages has the paths of each state, by the names of their files.
var goldenPages = map[string]map[string]string{
	"empty":     {"overview": "/"},
	"healthy":   {"overview": "/", "stack": "/stacks/shop", "network": "/network?from=shop_web&to=shop_orders-db", "logs": "/logs?in=shop&q=timeout", "balance": "/balance"},
	"clock":     {"overview": "/", "nodes": "/nodes", "drain": "/nodes/w06/drain"},
	"failing":   {"overview": "/", "service": "/services/shop_web", "node": "/nodes/w06", "rollback": "/services/shop_web/rollback"},
	"silent":    {"overview": "/"},
	"down":      {"overview": "/", "node": "/nodes/m1", "events": "/events"},
	"no-leader": {"overview": "/"},
	"no-answer": {"overview": "/"},
	"teams":     {"teams": "/teams"},
	"member":    {"teams": "/teams", "node": "/nodes/w06"},
	"weak":      {"security": "/security"},
	"storage":   {"service": "/services/shop_orders-db", "stack": "/stacks/shop", "node": "/nodes/w09", "nodes": "/nodes"},
	"deploying": {"overview": "/", "stack": "/stacks/shop", "deployment": "/stacks/shop/3", "empty-stack": "/stacks/blog"},
	"large":     {"overview": "/"},
}

var (
	mainElement = regexp.MustCompile(`(?s)<main id="main">\n(.*)</main>`)
	requestID   = regexp.MustCompile(`value="[0-9a-f]{32}"`)
)

var rewrite = flag.Bool("update", false, "rewrite the golden files")

func TestPagesEqualTheGoldenFiles(t *testing.T) {
	for name, pages := range goldenPages {
		serve(t, uitest.States[name], func(s *site) {
			for page, path := range pages {
				got := requestID.ReplaceAllString(mainElement.FindStringSubmatch(s.get(path))[1], `value="ID"`)
				file := "testdata/" + name + "-" + page + ".html"
				if *rewrite {
					os.WriteFile(file, []byte(got), 0o644)
				}
				if want, err := os.ReadFile(file); err != nil || got != string(want) {
					t.Errorf("%s differs from %s (%v); to see how, run the test with -update, and then git diff", path, file, err)
				}
			}
		})
	}
}

func TestThePageBeginsWithTheLinesOfExplain(t *testing.T) {
	for name, build := range uitest.States {
		serve(t, build, func(s *site) {
			swarm, err := state.Read(s.Context(), s.swarm.List)
			if err != nil {
				t.Fatal(err)
			}
			lines := summary.Swarm(swarm)
			if page := html.UnescapeString(s.get("/")); !strings.Contains(page, lines.First+"</h1>\n<p>"+lines.Second+"</p>") {
				t.Errorf("%s: the page does not begin with %q and %q", name, lines.First, lines.Second)
			}
		})
	}
}

// views has a path for each route.
func views(stack, service, node string) []string {
	return []string{
		"/", "/services", "/services/" + service, "/stacks/" + stack, "/stacks/" + stack + "/3", "/nodes", "/nodes/" + node, "/network", "/logs", "/logs?in=" + stack, "/logs?q=e&in=" + stack,
		"/teams", "/security", "/events", "/find?q=e", "/services/" + service + "/scale", "/nodes/" + node + "/drain", "/balance",
	}
}

func TestEachViewWorksInEachState(t *testing.T) {
	ids, inline := regexp.MustCompile(` id="([^"]*)"`), regexp.MustCompile(` style=|<style|<script>| on\w+=`)
	for name, build := range uitest.States {
		serve(t, build, func(s *site) {
			for _, path := range views("shop", "shop_web", "m1") {
				page, seen := s.get(path), map[string]bool{}
				if !strings.HasSuffix(page, "</html>\n") || inline.MatchString(page) {
					t.Errorf("%s, %s: the page is incomplete or has inline code: %.300s", name, path, page)
				}
				for _, m := range ids.FindAllStringSubmatch(page, -1) {
					if seen[m[1]] {
						t.Errorf("%s, %s: two elements have the id %q", name, path, m[1])
					}
					seen[m[1]] = true
				}
			}
			s.swarm.Edit(func(swarm *uitest.Swarm) {
				if len(swarm.Changes) > 0 {
					t.Errorf("%s: GET has sent the changes %v", name, swarm.Changes)
				}
			})
		})
	}
}

func compressed(text []byte) int {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(text)
	w.Close()
	return b.Len()
}

func TestNoPageOfALargeSwarmExceeds25KB(t *testing.T) {
	const budget = 25_000
	static := 0
	for _, name := range []string{"skep.css", "skep.js"} {
		text, err := fs.ReadFile(view.Static(), name)
		if err != nil {
			t.Fatal(err)
		}
		static += compressed(text)
	}
	serve(t, uitest.Large, func(s *site) {
		for _, path := range views("team40", "team40_api", "w117") {
			r := httptest.NewRequest("GET", path, nil)
			r.Header.Set("Accept-Encoding", "gzip")
			w := s.do(r)
			t.Logf("%5d + %d bytes: %s", w.Body.Len(), static, path)
			if w.Code != 200 || w.Body.Len()+static > budget {
				t.Errorf("%s: got status %d and %d bytes with style sheet and script, want at most %d", path, w.Code, w.Body.Len()+static, budget)
			}
		}
	})
}

func TestCommandsSelectTheSwarmOfThePage(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		s.Viewer.Flags = "--context prod"
		if want := "<code>ctl --context prod service rm shop_web</code>"; !strings.Contains(s.get("/services/shop_web/remove"), want) {
			t.Errorf("the page does not contain %s", want)
		}
	})
}

func TestAServiceShowsTheCertificatesOfItsTasksThoseWithAFaultFirst(t *testing.T) {
	serve(t, func() *uitest.Swarm {
		s := uitest.Healthy()
		s.AddService("db", "17", 2).Identity = &modelv1.ServiceNames{SpiffeId: "spiffe://example.test/service/db", DnsNames: []string{"db", "tasks.db"}}
		s.Certificates = []*controlv1.ServiceCertificateView{
			{TaskName: "db.1", Certificate: &modelv1.TaskCertificate{State: modelv1.CertificateState_CERTIFICATE_STATE_VALID, NotAfter: uitest.Ago(-40*time.Minute - 30*time.Second)}},
			{TaskName: "db.2", Certificate: &modelv1.TaskCertificate{State: modelv1.CertificateState_CERTIFICATE_STATE_NONE, Fault: "no <b>manager"}},
		}
		return s
	}, func(s *site) {
		if page := s.get("/services/db"); !regexp.MustCompile(`(?s)spiffe://example.test/service/db.*db\.2.*None.*no &lt;b&gt;manager.*db\.1.*Valid for 40.min`).MatchString(page) {
			t.Errorf("the page lacks the certificates:\n%s", page)
		}
	})
}

func TestAServiceShowsTheDataAndTheBackupOfItsPinnedVolume(t *testing.T) {
	serve(t, func() *uitest.Swarm {
		s := uitest.Healthy()
		s.AddService("db", "17", 1).Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "rows"}}
		s.Tasks[len(s.Tasks)-1].Task.Volumes = [][]byte{uitest.ID("rows")}
		s.Volumes = []*controlv1.VolumeView{{
			Volume:   &modelv1.NodeVolume{Name: "rows", Id: uitest.ID("rows"), Origin: &modelv1.VolumeOrigin{Backup: strings.Repeat("ab", 32)}},
			NodeName: "w01", Pinned: true, Services: []string{"db"}, Backup: &controlv1.VolumeBackup{Age: new(int64(3 * time.Hour))},
		}, {
			Volume: &modelv1.NodeVolume{Name: "rows", Id: uitest.ID("former")}, NodeName: "w02", Services: []string{"db"},
		}}
		return s
	}, func(s *site) {
		if page := s.get("/services/db"); !regexp.MustCompile(`Backup.*3 hours ago.*of rows`).MatchString(page) {
			t.Errorf("the page lacks the backup:\n%s", page)
		}
		inUse := regexp.MustCompile(`In use.*Data ` + formatter.ShortID(uitest.ID("rows")) + `, restored from backup abababab of 1970-01-01T00:00:00Z.*as rows on w01`)
		if page := s.get("/services/db"); !inUse.MatchString(page) || strings.Contains(page, formatter.ShortID(uitest.ID("former"))) {
			t.Errorf("want only the pinned data as in use:\n%s", page)
		}
	})
}

func TestCommandsContainNoNameThatANodeHasChosen(t *testing.T) {
	for _, name := range []string{"a; reboot", "--force", "w01", "shop_web", "self"} {
		serve(t, func() *uitest.Swarm {
			s := uitest.Healthy()
			s.AddNode("other").Node.Description.Hostname = name
			return s
		}, func(s *site) {
			id := formatter.ID(uitest.ID("other"))
			if want := "<code>ctl node update --availability drain " + id + "</code>"; !strings.Contains(s.get("/nodes/"+id+"/drain"), want) {
				t.Errorf("a node named %q: the page does not contain %s", name, want)
			}
		})
	}
}

// swarmWith returns a swarm with a text in each place that containers, nodes and users fill.
func swarmWith(text string) *uitest.Swarm {
	s := uitest.New(1, 2)
	v := s.AddService("shop_web", text, 3)
	v.Template.Container.Env, v.Template.Container.Health = []string{text}, &modelv1.HealthCheck{Test: []string{"CMD", text}}
	s.Lose("w01", 12*time.Second)
	failed := s.Replace("shop_web", 2, "m1", taskstate.Failed, uitest.Ago(0))
	failed.Task.Status.Error, failed.NodeName = text, text
	s.Log(failed, uitest.Ago(0), text)
	s.Replace("shop_web", 3, "", taskstate.Pending, uitest.Ago(0)).Task.Reason = text
	s.Findings["shop_web"] = []*controlv1.Finding{{Cause: text, Evidence: []string{text}, Command: text}}
	s.Event(uitest.Ago(0), "task", "failed", text, text, "service", "shop_web", "node", text)
	s.Node("w01").Node.Description.Hostname = text
	m1 := s.Node("m1").Node
	m1.Spec.Labels[text], m1.Description.Runtime, m1.Description.NetworkFault = text, text, text
	return s
}

var (
	tags   = regexp.MustCompile(`<(/?\w+)(?: [\w-]+(?:="[^"<>]*")?)*/?>`)
	values = regexp.MustCompile(`"[^"]*"`)
	// fields are the lines that a stream may have.
	fields = regexp.MustCompile(`^(event: (title|patch|lines|alive)|data: .*|)$`)
)

// FuzzText checks that no text becomes markup, hides other text, or begins a field of a stream.
func FuzzText(f *testing.F) {
	for _, text := range []string{`<fuzz fuzz="1">`, `" fuzz="`, "a\n\nevent: reload\rdata: x", "\x00<\x00>", "\x1b[2J\u202egnp.exe\u0085", "\xff&amp;", `{"msg":"\u003cfuzz\u003e\u0000"}`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		text = "<fuzz>" + text
		serve(t, func() *uitest.Swarm { return swarmWith(text) }, func(s *site) {
			logs := s.get("/logs?" + url.Values{"q": {text}}.Encode())
			stream := s.follow(s.get("/services/shop_web"))
			s.swarm.Edit(func(swarm *uitest.Swarm) { swarm.Log(swarm.Task("shop_web", 1), uitest.Ago(0), text) })
			sent := stream.read(time.Second)
			for line := range strings.SplitSeq(sent, "\n") {
				if !fields.MatchString(line) {
					t.Errorf("the stream has the line %q", line)
				}
			}
			sent = regexp.MustCompile(`event: title\n(data: .*\n)*`).ReplaceAllString(sent, "") // the script takes it as text
			for _, page := range []string{logs, strings.ReplaceAll(sent, "\ndata: ", "\n"), s.get("/"), s.get("/nodes/m1"), s.get("/events")} {
				checkMarkup(t, strings.TrimPrefix(page, "<!doctype html>"))
			}
		})
	})
}

func checkMarkup(t *testing.T, page string) {
	for _, tag := range tags.FindAllString(page, -1) {
		if outside := values.ReplaceAllString(tag, ""); strings.Contains(outside, "fuzz") {
			t.Errorf("the text has become the tag %s", tag)
		}
	}
	if rest := tags.ReplaceAllString(page, ""); strings.ContainsAny(rest, "<>") || !strings.Contains(rest, "&lt;fuzz&gt;") {
		t.Errorf("the text is missing, or has broken a tag:\n%s", rest)
	}
	if !utf8.ValidString(page) || strings.ContainsFunc(page, func(r rune) bool {
		return r != '\n' && r != '\t' && unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
	}) {
		t.Errorf("the page has invalid or control characters: %q", page)
	}
}

func TestASearchSaysWhichLinesItCovers(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		const want = "The nodes have searched the lines of shop"
		if page := s.get("/logs?in=shop&q=10277"); !strings.Contains(page, want) || !strings.Contains(page, "The only match") {
			t.Errorf("the page lacks %q, or the match:\n%s", want, page)
		}
	})
}

func TestAStoredFailureIsShownOnceAndWithoutItsEvents(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		const week = 7 * 24 * time.Hour
		failure := func(name string, age time.Duration) *modelv1.NodeFailure {
			return &modelv1.NodeFailure{
				Meta: &modelv1.Meta{CreatedAt: uitest.Ago(age)}, Node: uitest.ID(name), Name: name, Reason: "no heartbeat from " + name,
				LostAt: uitest.Ago(age + 10*time.Second), Tasks: 3, ReplacedAt: uitest.Ago(age - 2*time.Second),
			}
		}
		s.swarm.Edit(func(s *uitest.Swarm) {
			s.NodeFailures = []*modelv1.NodeFailure{failure("w02", time.Minute), failure("gone", week)}
			s.Event(uitest.Ago(time.Minute), "node", "down", "w02", "no heartbeat from w02")
		})
		time.Sleep(10 * time.Second)
		page := s.get("/events")
		for text, want := range map[string]int{"No heartbeat from w02": 1, "No heartbeat from gone": 1, "22 Feb 2026": 1, "3 tasks ran elsewhere after 12.0 s": 2} {
			if got := strings.Count(page, text); got != want {
				t.Errorf("the page has %q %d times, want %d", text, got, want)
			}
		}
	})
}
