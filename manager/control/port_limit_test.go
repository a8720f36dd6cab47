package control

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/portspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// udpRange returns successive ports that lead to the same ones, in the form for ports.
func udpRange(first, count int) (all []string) {
	for n := range count {
		all = append(all, fmt.Sprintf("%d:%[1]d/udp", first+n))
	}
	return all
}

func TestAServicePublishesThousandsOfPorts(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Create(publishingOnHosts("turn", udpRange(40000, portspec.MaxHostPorts)...))
	x := w.Create(publishing("sip", append(udpRange(10000, 2001), "5060:5060/udp")...))
	if err := w.Update("sip", func(req *controlv1.UpdateServiceRequest) {
		req.Spec.Ports = ports(udpRange(20000, portspec.MaxServicePorts)...)
	}); err != nil {
		t.Fatal(err)
	}
	if claims := strings.Fields(w.portClaims(x)); len(claims) != portspec.MaxServicePorts {
		t.Errorf("%d claims, want %d", len(claims), portspec.MaxServicePorts)
	}
	w.Create(publishing("next", "10000:10000/udp"))
}

func TestThousandsOfChosenPortsStayInAnUpdate(t *testing.T) {
	t.Parallel()
	var old, open []*modelv1.PublishedPort
	for n := range portspec.MaxServicePorts {
		old, open = append(old, ports(fmt.Sprintf("%d:%d", clusterspec.LastChosenPort-n, 1+n/2))...), append(open, ports(strconv.Itoa(1+n/2))...)
	}
	portspec.KeepChosen(old, open)
	if !slices.EqualFunc(old, open, func(a, b *modelv1.PublishedPort) bool { return proto.Equal(a, b) }) {
		t.Errorf("the ports begin with %v, want %v", open[:4], old[:4])
	}
}

func TestManyPortsLimitTheTasksOfAService(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Create(publishing("sip", udpRange(10000, 2001)...))
	w.Create(publishing("few", udpRange(20000, portspec.FewPorts)...))
	scale := func(name string, replicas uint64) error {
		return w.Update(name, func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = replicas })
	}
	for name, replicas := range map[string]uint64{"sip": 11, "few": 1000} {
		if err := scale(name, replicas); err != nil {
			t.Errorf("scale %s to %d: %v", name, replicas, err)
		}
	}
	w.WantRefusal(scale("sip", 12), errdefs.IsInvalidArgument, "service sip: 2001 published ports can lead to at most 11 tasks, and it can have 12", "--network host")
	v := w.View("sip")
	spec := proto.CloneOf(v.GetService().GetSpec())
	spec.GetReplicated().Replicas = 12
	if err := portspec.Check(spec, v.GetTemplate()); err == nil || !strings.Contains(err.Error(), "at most 11 tasks") {
		t.Errorf("the check before a deployment: %v, want the same limit", err)
	}
}

func TestAGlobalServiceWithManyPortsCanChangeAfterNodesHaveJoined(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	req := publishing("sip", udpRange(10000, 2001)...)
	req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	w.Create(req)
	for n := byte(20); n < 32; n++ {
		w.Node(n, worker)
	}
	if err := w.Update("sip", func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ }); err != nil {
		t.Error(err)
	}
	err := w.Update("sip", func(req *controlv1.UpdateServiceRequest) { req.Spec.Ports = ports(udpRange(10000, 2002)...) })
	w.WantRefusal(err, errdefs.IsInvalidArgument, "2002 published ports can lead to at most 11 tasks", "--network host")
}
