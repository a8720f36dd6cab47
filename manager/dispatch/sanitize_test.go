package dispatch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// TestNodeTextIsShortAndPrintable also checks that valid messages stay unchanged.
func TestNodeTextIsShortAndPrintable(t *testing.T) {
	t.Parallel()
	huge := strings.Repeat("ä", 1<<20)
	d := &modelv1.NodeDescription{Hostname: "web\x1b[2J1", Runtime: huge, Trusts: make([]byte, 1<<20), EngineLabels: map[string]string{},
		Resources: &modelv1.Resources{NanoCpus: 4}, WireguardKey: make([]byte, 1<<20)}
	for i := range 1000 {
		d.EngineLabels[fmt.Sprintf("%04d", i)] = huge[:1000]
	}
	d.Routes = append([]string{"10.0.0.0/16", "10.1.2.3/24", "::/0", "0.0.0.0/0", "\x1b"}, slices.Repeat([]string{"10.2.0.0/24"}, 1000)...)
	d.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 999, protowire.BytesType), []byte(huge)))
	status := &modelv1.TaskStatus{State: taskstate.Failed, AgentAt: 7, Error: "exit 1\nat line 2\x07", ExitCode: proto.Int32(0)}
	status.ProtoReflect().SetUnknown(d.ProtoReflect().GetUnknown())
	req := &dispatchv1.SessionRequest{Description: d, Reports: &dispatchv1.Reports{Reports: []*dispatchv1.TaskReport{{Status: status}, {}}}}
	if err := sanitize(req); err != nil {
		t.Fatal(err)
	}
	got := req.GetDescription()
	if got.GetHostname() != "web?[2J1" || got.GetResources().GetNanoCpus() != 4 || len(got.GetEngineLabels()) != maxLabels || got.GetEngineLabels()["0000"] == "" || proto.Size(got) > 64<<10 {
		t.Errorf("description has %d bytes, %d labels and hostname %q", proto.Size(got), len(got.GetEngineLabels()), got.GetHostname())
	}
	if r := got.GetRoutes(); len(r) != maxRoutes-3 || !slices.Equal(r[:3], []string{"10.0.0.0/16", "10.1.2.0/24", "10.2.0.0/24"}) {
		t.Errorf("%d routes, the first ones %q; want only IPv4 networks", len(r), r[:min(3, len(r))])
	}
	if r := got.GetRuntime(); len(r) > maxName || !strings.HasSuffix(r, "ä…") {
		t.Errorf("runtime = %q, want it truncated", r)
	}
	st := req.GetReports().GetReports()[0].GetStatus()
	if st.GetError() != "exit 1 at line 2?" || st.ExitCode == nil || st.GetAgentAt() != 7 || st.GetState() != taskstate.Failed || proto.Size(st) > 4<<10 {
		t.Errorf("task status = %v", st)
	}
	for text, want := range map[string]string{"10.0.0.1": "10.0.0.1", "fd00::1": "", "10.0.0.1\x1b": ""} {
		got := sanitizeDescription(&modelv1.NodeDescription{DataAddress: text, DataAddressChosen: true})
		if got.GetDataAddress() != want || got.GetDataAddressChosen() != (want != "") {
			t.Errorf("address %q for the packets of networks became %q, chosen %v; want %q", text, got.GetDataAddress(), got.GetDataAddressChosen(), want)
		}
	}
	again := proto.CloneOf(req)
	if err := sanitize(again); err != nil || !proto.Equal(req, again) {
		t.Errorf("sanitize changed its own output, %v", err)
	}
	for what, bad := range map[string]*dispatchv1.SessionRequest{
		"a boot id":           {Open: &dispatchv1.Open{Hello: &rpcv1.Hello{Boot: make([]byte, maxBoot+1)}}},
		"a stop announcement": {Farewell: 77},
		"a state":             {Reports: &dispatchv1.Reports{Reports: []*dispatchv1.TaskReport{{Status: &modelv1.TaskStatus{State: 77}}}}},
		"many reports":        {Reports: &dispatchv1.Reports{Reports: make([]*dispatchv1.TaskReport, maxReports+1)}},
	} {
		if err := sanitize(bad); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s: %v, want refused", what, err)
		}
	}
}

// TestNodeReportsFitIntoLogEntries matters because a unit that is too large would end the
// leadership of every manager that receives it.
func TestNodeReportsFitIntoLogEntries(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	b := newReportBatch(time.Now())
	tasks := map[string]bool{}
	for range 4 {
		reports := &dispatchv1.NodeReports{Node: nodeN(1).Bytes()}
		for range maxReports {
			task := id.New().Bytes()
			tasks[string(task)] = true
			status := sanitizeStatus(&modelv1.TaskStatus{State: taskstate.Failed, Error: strings.Repeat("e", 2*maxReason)})
			reports.Reports = append(reports.Reports, &dispatchv1.TaskReport{Task: task, Status: status})
		}
		b.add(reports)
	}
	units := splitUnits(append(b.operations(r.Snapshot()), nodeObservationOp(nodeN(1), nil, sanitizeDescription(&modelv1.NodeDescription{Hostname: strings.Repeat("h", 1<<20)}))))
	for i, u := range units {
		if n := proto.Size(u); n > 2*unitBytes {
			t.Errorf("unit %d of %d has %d bytes", i+1, len(units), n)
		}
		for _, op := range u.GetOperations() {
			for _, seen := range op.GetReports().GetObservations() {
				delete(tasks, string(seen.GetTask()))
			}
		}
	}
	if len(tasks) != 0 {
		t.Errorf("%d reports are in no unit", len(tasks))
	}
	if small := splitUnits([]*logv1.Operation{{}, {}}); len(small) != 1 || len(small[0].GetOperations()) != 2 {
		t.Errorf("two small operations are %v", small)
	}
}

// TestRelayMessagesStayBelowTheSizeLimit checks that each batch is sent once and
// in order.
func TestRelayMessagesStayBelowTheSizeLimit(t *testing.T) {
	t.Parallel()
	s := &sessions{byNode: map[id.ID]*session{}, dirty: map[*session]struct{}{}, wake: make(chan struct{}, 1)}
	sess := &session{node: nodeN(1)}
	status := &modelv1.TaskStatus{Error: strings.Repeat("e", maxReason)}
	var batch []*dispatchv1.TaskReport
	for range 2000 {
		batch = append(batch, &dispatchv1.TaskReport{Task: nodeN(2).Bytes(), Status: status})
	}
	for n := range 7 {
		s.report(sess, &dispatchv1.Reports{Sequence: uint64(n), Reports: batch})
	}
	<-s.wake
	batches := 0
	for req := s.fullReport(time.Now()); req != nil; req = s.nextReport(time.Now()) {
		if proto.Size(req) > maxRelay {
			t.Errorf("a message has %d bytes", proto.Size(req))
		}
		if batches += len(req.GetReports()); req.GetSequence() != uint64(batches) {
			t.Errorf("after %d batches the sequence number is %d", batches, req.GetSequence())
		}
		if waits := len(s.wake) == 1; waits != (batches < 7) {
			t.Errorf("after %d batches the uplink is woken: %v", batches, waits)
		}
		select {
		case <-s.wake:
		default:
		}
	}
	if batches != 7 {
		t.Errorf("%d batches were sent, want 7", batches)
	}
}

// maxRelay is the largest message that internal/rpc accepts.
const maxRelay = 16 << 20

func TestANodeOffersALimitedNumberOfDevicesAndResources(t *testing.T) {
	t.Parallel()
	d := &modelv1.NodeDescription{Devices: slices.Repeat([]string{"/dev/a\x1b"}, containerspec.MaxOfferedDevices+1),
		Resources: &modelv1.Resources{Generic: map[string]int64{"a b": 1}}}
	for i := range containerspec.MaxGenericResources {
		d.Resources.Generic[fmt.Sprintf("gpu%03d", i)] = 1
	}
	got := sanitizeDescription(d)
	if names := got.GetDevices(); len(names) != containerspec.MaxOfferedDevices || names[0] != "/dev/a?" {
		t.Errorf("%d devices, the first is %q; want %d printable ones", len(names), names[0], containerspec.MaxOfferedDevices)
	}
	if amounts := got.GetResources().GetGeneric(); len(amounts) != containerspec.MaxGenericResources-1 || amounts["gpu000"] != 1 || amounts["a b"] != 0 {
		t.Errorf("%d generic resources: %v; want the first %d without the invalid one", len(amounts), amounts, containerspec.MaxGenericResources)
	}
}

// TestSanitizeKeepsEveryField checks that sanitize copies every field, because it
// lists them one by one.
func TestSanitizeKeepsEveryField(t *testing.T) {
	t.Parallel()
	d, status := &modelv1.NodeDescription{}, &modelv1.TaskStatus{}
	fill(d.ProtoReflect())
	fill(status.ProtoReflect())
	status.Readiness.At = 0 // the store sets it
	plugin, volume := &modelv1.CSINode{}, &modelv1.ClusterVolumeReport{}
	fill(plugin.ProtoReflect())
	fill(volume.ProtoReflect())
	volume.Volume, volume.Attachment = nodeN(1).Bytes(), nodeN(2).Bytes()
	d.UnpinnedVolumes = map[string]string{"share": "nfs"}
	d.VolumeGenerations[0].Id = nodeN(3).Bytes()
	d.CsiNodes, d.ClusterVolumes = []*modelv1.CSINode{plugin}, []*modelv1.ClusterVolumeReport{volume}
	d.Addresses, d.FloatingAddresses = []string{"10.0.0.1"}, []string{"10.0.0.2"}
	got := sanitizeDescription(d)
	d.Rename = nil // only the leader sets it
	if !proto.Equal(got, d) {
		t.Errorf("sanitized description = %v, want %v", got, d)
	}
	if got := sanitizeStatus(status); !proto.Equal(got, status) {
		t.Errorf("sanitized status = %v, want %v", got, status)
	}
}

// fill sets each field of m.
func fill(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		switch {
		case f.IsMap() && f.MapValue().Kind() == protoreflect.BytesKind: // the pinned volumes
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("db").MapKey(), protoreflect.ValueOfBytes(make([]byte, id.Size)))
		case f.IsMap() && f.MapValue().Kind() == protoreflect.Int64Kind:
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("gpu").MapKey(), protoreflect.ValueOfInt64(1))
		case f.IsMap():
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("k").MapKey(), protoreflect.ValueOfString("v"))
		case f.IsList() && f.Message() != nil:
			fill(m.Mutable(f).List().AppendMutable().Message())
		case f.IsList() && f.Kind() == protoreflect.Fixed64Kind:
			m.Mutable(f).List().Append(protoreflect.ValueOfUint64(1))
		case f.IsList(): // the routes and the devices
			m.Mutable(f).List().Append(protoreflect.ValueOfString("10.0.0.0/16"))
		case f.Kind() == protoreflect.MessageKind:
			fill(m.Mutable(f).Message())
		case f.Kind() == protoreflect.StringKind:
			m.Set(f, protoreflect.ValueOfString("10.0.0.1")) // also valid as a name
		case f.Kind() == protoreflect.BytesKind:
			m.Set(f, protoreflect.ValueOfBytes([]byte{1}))
		case f.Kind() == protoreflect.BoolKind:
			m.Set(f, protoreflect.ValueOfBool(true))
		case f.Kind() == protoreflect.EnumKind:
			m.Set(f, protoreflect.ValueOfEnum(1))
		case f.Kind() == protoreflect.Int32Kind:
			m.Set(f, protoreflect.ValueOfInt32(1))
		case f.Kind() == protoreflect.Uint32Kind:
			m.Set(f, protoreflect.ValueOfUint32(1))
		case f.Kind() == protoreflect.Uint64Kind, f.Kind() == protoreflect.Fixed64Kind:
			m.Set(f, protoreflect.ValueOfUint64(1))
		default:
			m.Set(f, protoreflect.ValueOfInt64(1))
		}
	}
}
