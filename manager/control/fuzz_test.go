package control

import (
	"net/netip"
	"path"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FuzzToken checks the validation of join tokens. Each accepted network must contain its
// own first address, and each accepted name pattern must be valid.
func FuzzToken(f *testing.F) {
	hash := make([]byte, 32)
	for _, from := range []string{"10.1.0.0/16", "fd00::/8", "::ffff:10.0.0.0/104", "10.0.0.1/8", "fe80::%eth0/10", "0.0.0.0/0", ""} {
		f.Add(from, "web-*", "zone", "a", int64(3600e9), uint32(1))
	}
	f.Add("10.0.0.0/8", "rack[", "\n", "", int64(-1), ^uint32(0))
	f.Fuzz(func(t *testing.T, from, name, key, value string, ttl int64, uses uint32) {
		msg := &controlv1.CreateTokenRequest{SecretHash: hash, Role: worker, From: []string{from}, Name: name, Labels: map[string]string{key: value}, Ttl: ttl, Uses: uses}
		if checkNewToken(msg) != nil {
			return
		}
		if p, err := netip.ParsePrefix(from); err != nil || !p.Contains(p.Addr().Unmap()) {
			t.Errorf("accepted network %q, which does not contain its own address: %v", from, err)
		}
		if _, err := path.Match(name, "web-1"); err != nil {
			t.Errorf("accepted name pattern %q, which is invalid: %v", name, err)
		}
		if ttl < 0 || uses > maxTokenUses || key == "" || !printable(name) {
			t.Errorf("accepted the invalid request %v", msg)
		}
	})
}

// FuzzFilters checks that each filter is refused or evaluated without a panic, and that a
// list refuses the fields that it does not support.
func FuzzFilters(f *testing.F) {
	for _, m := range []proto.Message{
		&controlv1.Filter{Ids: []string{"a"}, Names: []string{""}, Labels: []string{"a=b", "=", ""}, Desired: []modelv1.TaskState{9, 9999}},
		&controlv1.Filter{Roles: []modelv1.Role{2}, Memberships: []modelv1.Membership{1}, NodeLabels: []string{"x"}},
		&controlv1.WatchEventsRequest{Since: 1, Filter: &controlv1.EventFilter{Types: []string{"node"}, Actions: []string{"none"}, Labels: []string{"a"}}},
		&controlv1.ReadAuditRequest{Tail: 1 << 30, Filter: &controlv1.AuditFilter{Who: []string{"user:"}, Results: []string{"done"}}},
	} {
		text, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text, "a", "b")
	}
	f.Fuzz(func(t *testing.T, data []byte, key, value string) {
		filter := &controlv1.Filter{}
		if proto.Unmarshal(data, filter) == nil {
			labels := map[string]string{key: value}
			if !lookup.LabelsPass(labels, nil) || !lookup.LabelsPass(labels, []string{key + "=" + value}) && !strings.Contains(key, "=") {
				t.Errorf("label %q=%q does not match a filter for itself", key, value)
			}
			lookup.LabelsPass(labels, filter.GetLabels())
			lookup.NamePasses(filter.GetNames(), key, value)
			oneOf(5, filter.GetDesired())
			lookup.IDPasses(id.New(), filter.GetIds())
			if err := lookup.CheckFilter("none", filter); err == nil && proto.Size(filter) > len(filter.ProtoReflect().GetUnknown()) {
				t.Errorf("a list without filters accepts %v", filter)
			}
		}
		if msg := (&controlv1.WatchEventsRequest{}); proto.Unmarshal(data, msg) == nil && checkEvents(msg) == nil && (msg.GetSince() < 0 || msg.GetUntil() < 0) {
			t.Errorf("accepted the invalid request %v", msg)
		}
		if msg := (&controlv1.ReadAuditRequest{}); proto.Unmarshal(data, msg) == nil && checkReadAudit(msg) == nil {
			passesAudit(&audit.Record{Who: key, Did: value, Objects: []audit.Object{{Name: key, ID: value}}}, msg.GetFilter())
			if msg.GetTail() > maxTail {
				t.Errorf("accepted the invalid request %v", msg)
			}
		}
	})
}
