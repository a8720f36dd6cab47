package teams_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// member creates two replicas with an identity and a host name, and returns the warnings.
func (w *world) member(s controlv1.ControlServer, name, hostname string) string {
	w.Helper()
	resp, err := w.service(s, name, fmt.Sprintf(`spec {replicated {replicas: 2}} template {identity {} container {hostname: %q}}`, hostname))
	w.must(resp, err)
	return strings.Join(resp.GetWarnings(), "\n")
}

// wantHostname checks the view of a service and the answer of Explain. An empty reason means that all tasks get their host names.
func (w *world) wantHostname(s controlv1.ControlServer, service, reason string) {
	w.Helper()
	got, err := s.GetService(w.Ctx(), &controlv1.GetServiceRequest{Ref: service})
	w.must(got, err)
	names := got.GetService().GetIdentity().GetDnsNames()
	if slices.Contains(names, got.GetService().GetTemplate().GetContainer().GetHostname()) != (reason == "") {
		w.Errorf("%s has the names %q; want the host name unless %q", service, names, reason)
	}
	resp, err := s.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: service})
	w.must(resp, err)
	var explained string
	for _, f := range resp.GetFindings() {
		if _, text, found := strings.Cut(f.GetCause(), "the certificate lacks that name: "); found {
			explained = text
		}
	}
	if !strings.Contains(explained, reason) || reason == "" && explained != "" {
		w.Errorf("%s: got the reason %q, want %q", service, explained, reason)
	}
}

func TestATeamLearnsWhyItsCertificatesLackAHostName(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	w.must(w.team("bank", ""))
	w.must(w.service(w.as("bank"), "bank-db1"))
	for i, c := range [][2]string{
		{"shop-db{{.Task.Slot}}", ""},
		{"db{{.Task.Slot}}", "team shop does not own the name db1"},
		{"bank-db{{.Task.Slot}}", "team shop does not own the name bank-db1"}, // and does not learn that the service exists
	} {
		name := fmt.Sprint("shop_pg", i)
		if warnings := w.member(w.as("shop"), name, c[0]); strings.Contains(warnings, "lacks that name: "+c[1]) != (c[1] != "") {
			t.Errorf("%s: got the warnings %q, want %q", c[0], warnings, c[1])
		}
		w.wantHostname(w.as("shop"), name, c[1])
	}
	w.must(w.service(w.as("shop"), "shop-db2"))
	w.wantHostname(w.as("shop"), "shop_pg0", "another service has the name shop-db2")
}

func TestALaterServiceOrTeamTakesItsNameFromTheCertificatesOfTasks(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		update := func(edit func(*controlv1.UpdateServiceRequest)) string {
			v := w.View("pg")
			req := parse(w.T, &controlv1.UpdateServiceRequest{}, fmt.Sprintf(`ref: "pg" version: %d`, v.GetService().GetMeta().GetVersion()))
			req.Spec = proto.CloneOf(v.GetService().GetSpec())
			edit(req)
			resp, err := w.UpdateService(w.Ctx(), req)
			w.must(resp, err)
			return strings.Join(resp.GetWarnings(), "\n")
		}
		scale := func(n uint64) string {
			return update(func(r *controlv1.UpdateServiceRequest) { r.Spec.GetReplicated().Replicas = n })
		}
		w.member(w.Server, "pg", "db{{.Task.Slot}}")
		w.must(w.service(w.Server, "db3"))
		w.wantHostname(w.Server, "pg", "")

		w.wantWarnings([]string{scale(3)}, "another service has the name db3")
		w.wantHostname(w.Server, "pg", "another service has the name db3")
		if again := scale(4); strings.Contains(again, "host name") {
			w.Errorf("an update repeats the warning: %s", again)
		}
		scale(2)
		w.wantHostname(w.Server, "pg", "")

		resp, err := w.service(w.Server, "DB2")
		w.must(resp, err)
		w.wantWarnings(resp.GetWarnings(), "a task of service pg has this host name")
		w.wantHostname(w.Server, "pg", "another service has the name db2")
		w.must(w.team("db1", ""))
		w.wantHostname(w.Server, "pg", "team db1 owns the name db1")
	})
}

func TestAForbiddenHostNameStaysOutOfCertificatesAfterItsTeam(t *testing.T) {
	t.Parallel()
	for _, release := range releases {
		inWorld(t, func(w *world) {
			update := func(edit func(*controlv1.UpdateServiceRequest)) {
				w.must(nil, w.Update("blog_pg", edit))
				w.run()
			}
			setHostname := func(name string) {
				update(func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Hostname = name })
			}
			w.must(w.team("shop", withBlog))
			w.member(w.as("shop"), "blog_pg", "pay{{.Task.Slot}}")
			w.member(w.as("shop"), "blog_own", "blog-db{{.Task.Slot}}")
			w.run()
			release(w)
			w.wantHostname(w.Server, "blog_own", "")
			w.wantHostname(w.Server, "blog_pg", "former team")
			setHostname("other{{.Task.Slot}}")
			w.wantHostname(w.Server, "blog_pg", "")
			update(func(r *controlv1.UpdateServiceRequest) { r.Rollback = true })
			w.wantHostname(w.Server, "blog_pg", "former team")
			setHostname("")
			setHostname("pay{{.Task.Slot}}")
			w.wantHostname(w.Server, "blog_pg", "")
		})
	}
}
