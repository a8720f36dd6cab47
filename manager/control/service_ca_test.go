package control_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

func webWithIdentity() *controlv1.CreateServiceRequest {
	req := swarmtest.Web()
	req.Template.Identity = &modelv1.ServiceIdentity{}
	return req
}

func setCertSettings(w *controltest.World, s *modelv1.ServiceCertSettings) error {
	_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: swarmtest.NewRequestID(), Spec: &modelv1.ClusterSpec{ServiceCerts: s}})
	return err
}

func TestTheFirstIdentityCreatesACAWhoseKeysNoUserSees(t *testing.T) {
	t.Parallel()
	w := controltest.NewWorld(t, 1)
	resp, err := w.CreateService(w.Ctx(), webWithIdentity())
	if err != nil || !strings.Contains(strings.Join(resp.GetWarnings(), ""), "--identity-opt signal=HUP") {
		t.Fatalf("warnings %q, error %v", resp.GetWarnings(), err)
	}
	shown, err := w.GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
	if record := shown.GetCluster().GetServiceCa(); err != nil || len(record.GetRoots()) != 1 || len(record.GetRoots()[0].GetPrivateKey())+len(record.GetTokenKeys()[0].GetPrivateKey()) > 0 {
		t.Errorf("users see no root, or a private key (%v)", err)
	}
	if got, want := w.View("web").GetIdentity().GetSpiffeId(), "spiffe://"+swarmtest.Num(200).String()+".skep/service/web"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSettingsRenewTheCertificatesAndTheDomainStaysWhileItIsUsed(t *testing.T) {
	t.Parallel()
	w, own := controltest.NewWorld(t, 1), &modelv1.ServiceCertSettings{TrustDomain: "example.test"}
	w.Task(11, w.Create(webWithIdentity()), 1, 1, taskstate.Running)
	w.WantRefusal(setCertSettings(w, own), errdefs.IsFailedPrecondition, "is in the certificates of", "--identity=false web")
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Identity = nil }); err != nil {
		t.Fatal(err)
	}
	w.WantRefusal(setCertSettings(w, own), errdefs.IsFailedPrecondition, "is in the certificates of", "wait for the update")
	w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: swarmtest.Num(11).Bytes(), Node: swarmtest.Num(1).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Failed},
	}}})
	for _, step := range []struct {
		sent, want *modelv1.ServiceCertSettings
		renews     bool
	}{{own, own, true}, {nil, own, false}, {own, own, false}, {&modelv1.ServiceCertSettings{}, nil, true}} {
		number := w.Snapshot().Cluster().GetServiceCa().GetNumber()
		err := setCertSettings(w, step.sent)
		if c := w.Snapshot().Cluster(); err != nil || !proto.Equal(c.GetSpec().GetServiceCerts(), step.want) || (c.GetServiceCa().GetNumber() != number) != step.renews {
			t.Errorf("after %v (%v): %v with the number %d", step.sent, err, c.GetSpec().GetServiceCerts(), c.GetServiceCa().GetNumber())
		}
	}
}

func TestARootStaysTrustedForTheCertificatesOfFormerSettings(t *testing.T) {
	t.Parallel()
	w, week := controltest.NewWorld(t, 1), 168*time.Hour
	w.Create(webWithIdentity())
	err := errors.Join(setCertSettings(w, &modelv1.ServiceCertSettings{Reserve: int64(week)}), setCertSettings(w, &modelv1.ServiceCertSettings{Reserve: -1}))
	_, rotateErr := w.RotateServiceCA(w.Ctx(), &controlv1.RotateServiceCARequest{RequestId: swarmtest.NewRequestID()})
	if left := time.Until(time.Unix(0, w.Snapshot().Cluster().GetServiceCa().GetRoots()[0].GetTrustedUntil())); errors.Join(err, rotateErr) != nil || left < week {
		t.Errorf("the former root is trusted for %v (%v)", left, errors.Join(err, rotateErr))
	}
}

func TestARotatorRotatesOnceForEachRequestAndSuppliesNoCA(t *testing.T) {
	t.Parallel()
	w := controltest.NewWorld(t, 1)
	w.Create(webWithIdentity())
	ctx, req := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "job", UserRole: modelv1.UserRole_USER_ROLE_ROTATOR}), &controlv1.RotateServiceCARequest{RequestId: swarmtest.NewRequestID()}
	for range 2 {
		if resp, err := w.RotateServiceCA(ctx, req); err != nil || resp.GetSignsFrom() == 0 || len(w.Snapshot().Cluster().GetServiceCa().GetRoots()) != 2 {
			t.Fatalf("got %v (%v), want one more root that signs later", resp, err)
		}
	}
	for _, req := range []*controlv1.RotateServiceCARequest{{Now: true}, {Generate: true}, {Key: []byte("key")}} {
		req.RequestId = swarmtest.NewRequestID()
		_, err := w.RotateServiceCA(ctx, req)
		w.WantRefusal(err, errdefs.IsPermissionDenied, "only an admin", "")
	}
}

func TestTheListAndTheExplanationSayWhyATaskHasNoCertificate(t *testing.T) {
	t.Parallel()
	w := controltest.NewWorld(t, 2)
	req := webWithIdentity()
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 6}}
	web := w.Create(req)
	for slot, node := range []byte{1, 1, 1, 1, 2} {
		w.Task(byte(11+slot), web, uint64(slot+1), node, taskstate.Running)
	}
	w.TaskWithRole(16, web, 6, 1, modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Ready)
	w.SetCallNode(func(_ context.Context, node id.ID, kind dispatchv1.StreamKind, _, resp proto.Message) error {
		if node != swarmtest.Num(1) || kind != dispatchv1.StreamKind_STREAM_KIND_LIST_CERTIFICATES {
			return errdefs.ErrUnavailable
		}
		proto.Merge(resp, &workloadv1.ListCertificatesResponse{Certificates: []*modelv1.TaskCertificate{
			{Task: swarmtest.Num(11).Bytes(), State: modelv1.CertificateState_CERTIFICATE_STATE_VALID},
			{Task: swarmtest.Num(12).Bytes(), State: modelv1.CertificateState_CERTIFICATE_STATE_RESERVE, Fault: "no\nmanager"},
			{Task: swarmtest.Num(13).Bytes(), State: modelv1.CertificateState_CERTIFICATE_STATE_NONE, Fault: "no CA"},
			{Task: swarmtest.Num(15).Bytes(), State: modelv1.CertificateState_CERTIFICATE_STATE_VALID}, // of the other node
		}})
		return nil
	})
	resp, err := w.ListServiceCertificates(w.Ctx(), &controlv1.ListServiceCertificatesRequest{})
	got := ""
	for _, v := range resp.GetCertificates() {
		got += fmt.Sprintln(v.GetTaskName(), v.GetNodeName(), strings.TrimPrefix(v.GetCertificate().GetState().String(), "CERTIFICATE_STATE_"), v.GetCertificate().GetFault())
	}
	const want = "web.1 dev01 VALID \nweb.2 dev01 RESERVE no manager\nweb.3 dev01 NONE no CA\nweb.4 dev01 NONE its container does not run\n" +
		"web.5 dev02 UNSPECIFIED its node does not answer\nweb.6 dev01 NONE the task waits for its turn to start\n"
	if err != nil || got != want {
		t.Errorf("got (%v)\n%swant\n%s", err, got, want)
	}
	for _, want := range []string{"web.3: it waits for its certificate", "no CA", "web.2: its certificate was not renewed, so it uses the reserve", "ctl service cert ls web"} {
		if got := w.FormatAnswer("web"); !strings.Contains(got, want) {
			t.Errorf("the explanation lacks %q:\n%s", want, got)
		}
	}
}
