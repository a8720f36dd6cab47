package featurelevel

import (
	"slices"
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheLevelRisesADayAfterTheLastManagerSupportsIt(t *testing.T) {
	t.Parallel()
	member := func(level uint32, since, created int64) *modelv1.Member {
		return &modelv1.Member{FeatureLevel: level, FeatureLevelSince: since, Meta: &modelv1.Meta{CreatedAt: created}}
	}
	for _, tt := range []struct {
		name    string
		members []*modelv1.Member
		level   uint32
		common  uint32
		newest  uint32
		raised  int64 // seconds after the last manager's; 0: never
	}{
		{"all managers are of the released version", []*modelv1.Member{member(1, 0, 1), member(0, 0, 2)}, 1, 1, 1, 0},
		{"one is still of the released version", []*modelv1.Member{member(2, 5, 1), member(1, 0, 2)}, 1, 1, 2, 0},
		{"the last one was upgraded at 9", []*modelv1.Member{member(2, 5, 1), member(2, 9, 2)}, 1, 2, 2, 9},
		{"one joined at 7 with the new version", []*modelv1.Member{member(2, 5, 1), member(2, 0, 7)}, 1, 2, 2, 7},
		{"the cluster already has the level", []*modelv1.Member{member(2, 5, 1)}, 2, 2, 2, 0},
		{"there are no managers", nil, 1, 1, 1, 0},
	} {
		got := Compare(slices.Values(tt.members))
		if got.Common != tt.common || got.Newest != tt.newest {
			t.Errorf("%s: common %d, newest %d; want %d, %d", tt.name, got.Common, got.Newest, tt.common, tt.newest)
		}
		at, ok := got.RaiseAt(&modelv1.Cluster{FeatureLevel: tt.level})
		if ok != (tt.raised != 0) || ok && !at.Equal(time.Unix(0, tt.raised).Add(RaiseAfter)) {
			t.Errorf("%s: raised at %v, %v; want a day after %d", tt.name, at, ok, tt.raised)
		}
	}
}

func TestATemplateNeedsTheLevelOfItsNewestField(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		template *modelv1.TaskTemplate
		want     uint32
	}{
		{nil, First},
		{&modelv1.TaskTemplate{Force: 3}, First},
		{&modelv1.TaskTemplate{Defaults: 1}, Second},
		{&modelv1.TaskTemplate{Defaults: 1, Container: &modelv1.ContainerSpec{NoNewPrivileges: true}}, Second},
		{&modelv1.TaskTemplate{Defaults: 2}, Third},
		{&modelv1.TaskTemplate{Defaults: 3}, Sixth},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Command: []string{""}}}, Fourth},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Hosts: []string{"192.0.2.1 host-gateway", "host-gateway:192.0.2.1", ""}}}, First},
		{&modelv1.TaskTemplate{Defaults: 2, Container: &modelv1.ContainerSpec{Hosts: []string{"host-gateway gw"}}}, Fourth},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Hosts: []string{"gw:host-gateway"}}}, Fourth},
		{&modelv1.TaskTemplate{Networks: []*modelv1.NetworkMembership{{}}}, Second},
		{&modelv1.TaskTemplate{HostPorts: []*modelv1.PublishedPort{{}}}, Second},
		{&modelv1.TaskTemplate{Secrets: []*modelv1.FileReference{{}}}, Second},
		{&modelv1.TaskTemplate{Configs: []*modelv1.FileReference{{}}}, Second},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Dns: &modelv1.DNSConfig{}}}, Second},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{CapAdd: []string{"CAP_NET_ADMIN"}, CapDrop: []string{"ALL"}}}, First},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{CapAdd: []string{"ALL"}}}, Second},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{BindRecursion: modelv1.BindRecursion_BIND_RECURSION_DISABLED}}}}, Second},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Health: &modelv1.HealthCheck{}}}, Second},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, CheckOptions: true}}}}, Third},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Health: &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{AllowLoopback: true}}}}, Fifth},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Init: true}}, Second},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Devices: []*modelv1.Device{{}}}}, Second},
		{&modelv1.TaskTemplate{Reservations: &modelv1.Resources{Generic: map[string]int64{"gpu": 1}}}, Second},
		{&modelv1.TaskTemplate{Limits: &modelv1.Limits{SwapBytes: -1}}, Second},
		{&modelv1.TaskTemplate{Limits: &modelv1.Limits{Swappiness: new(uint32)}}, Second},
		{&modelv1.TaskTemplate{Limits: &modelv1.Limits{MemoryBytes: 1}, Reservations: &modelv1.Resources{MemoryBytes: 1}}, First},
	} {
		if got := OfTemplate(tt.template); got != tt.want {
			t.Errorf("%v needs %d, want %d", tt.template, got, tt.want)
		}
	}
}

func TestATemplateNeedsTheLevelOfItsPlaceholders(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]uint32{
		"":                                  First,
		"A=.Node.Platform.OS":               First,
		"A={{.Service.Labels.Platform}}":    First,
		"A={{.Node.Hostname}}":              First,
		"A={{.Node.Platform.Architecture}}": Second,
		"A={{ printf `%s` .Node.Platform.OS }}-{{.Task.Slot}}": Second,
		"A={{`{{if .Up}}up{{end}}`}}":                          First,
		"A={{if eq .Task.Slot `1`}}primary{{end}}":             Fourth,
		"A={{- with .Node.Platform}}{{.OS}}{{end}}":            Fourth,
	} {
		for _, c := range []*modelv1.ContainerSpec{
			{Hostname: text}, {Env: []string{"B=1", text}},
			{Mounts: []*modelv1.Mount{{Source: text}}}, {Mounts: []*modelv1.Mount{{Target: text}}},
		} {
			if got := OfTemplate(&modelv1.TaskTemplate{Container: c}); got != want {
				t.Errorf("%v needs level %d, want %d", c, got, want)
			}
		}
	}
}

func TestConditionsNeedTheFourthLevelInVolumesAndLogTags(t *testing.T) {
	t.Parallel()
	const text = "{{if .Task.Slot}}a{{end}}"
	for _, template := range []*modelv1.TaskTemplate{
		{LogDriver: &modelv1.LogDriver{Tag: text}},
		{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{VolumeOptions: map[string]string{"o": text}}}}},
		{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{VolumeLabels: map[string]string{"a": text}}}}},
	} {
		if got := OfTemplate(template); got != Fourth {
			t.Errorf("%v needs level %d, want 4", template, got)
		}
	}
}
