package dispatch

import (
	"strings"
	"testing"
	"testing/synctest"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAFewLargeTemplatesEmptyTheCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var cache templates
		large := &modelv1.Revision{Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Env: []string{strings.Repeat("x", encodedBytes/5*2)}}}}
		for number, want := range []int{1, 2, 1} {
			if cache.get(objectKey{number: uint64(number)}, nil, large, nil); len(cache.encoded) != want {
				t.Errorf("after template %d, the cache has %d; want %d", number, len(cache.encoded), want)
			}
		}
	})
}
