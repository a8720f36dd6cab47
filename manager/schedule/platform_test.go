package schedule

import (
	"slices"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATaskGoesOnlyToAPlatformOfItsImage(t *testing.T) {
	t.Parallel()
	linux := func(architecture string) func(*Node) {
		return func(n *Node) { n.OS, n.Architecture = "linux", architecture }
	}
	for _, tt := range []struct {
		platforms []string
		want      []int
		reason    string
	}{
		{want: []int{1, 2}},
		{platforms: []string{"windows/amd64", "linux/arm64"}, want: []int{2, 2}},
		{platforms: []string{"linux/386"}, want: []int{1, 1}},
		{platforms: []string{"linux/arm"}, want: []int{2, 2}},
		{platforms: []string{"linux/s390x"}, reason: "no suitable node among 2 (2 have another platform than the image (linux/s390x))"},
	} {
		g := must(t, &modelv1.TaskTemplate{Placement: &modelv1.Placement{Platforms: tt.platforms}}, web)
		out := NewBoard([]Node{ready(1, linux("amd64")), ready(2, linux("arm64"))}).Place(g, 2)
		if got := numbers(out.Nodes); !slices.Equal(got, tt.want) || out.Reason != tt.reason {
			t.Errorf("%v: placed on %v (%s), want %v (%s)", tt.platforms, got, out.Reason, tt.want, tt.reason)
		}
	}
}
