package imagekey

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAQueryFindsOnlyAnImageThatItsServiceCanStart(t *testing.T) {
	t.Parallel()
	const app, pinned = "host:5000/app:1", "host:5000/app:1@sha256:aa"
	own, other := id.ID{1}, id.ID{2}
	for _, tt := range []struct {
		name, image string
		keys        []uint64
		has, loaded bool
	}{
		{"public", pinned, []uint64{Public(pinned)}, true, false},
		{"another digest", pinned, []uint64{Public(app + "@sha256:bb")}, false, false},
		{"private", app, []uint64{Private(app, own)}, true, false},
		{"private to another service", app, []uint64{Private(app, other)}, false, false},
		{"loaded", app, Loaded(app, "sha256:aa"), true, true},
		{"loaded under another tag", pinned, Loaded("host:5000/app:2", "sha256:aa"), true, true},
		{"loaded, and no tag in the template", "host:5000/app@sha256:aa", Loaded(app, "sha256:aa"), true, true},
		{"loaded with another digest", pinned, Loaded(app, "sha256:bb"), false, false},
		{"loaded into another repository", pinned, Loaded("host:5000/other:1", "sha256:aa"), false, false},
	} {
		q, inv := For(tt.image, own), &modelv1.ImageInventory{Keys: slices.Sorted(slices.Values(tt.keys))}
		if has, loaded := q.In(inv), q.LoadedIn(inv); has != tt.has || loaded != tt.loaded {
			t.Errorf("%s: found %v and loaded %v, want %v and %v", tt.name, has, loaded, tt.has, tt.loaded)
		}
	}
}

// The values are the first 8 bytes of the SHA-256 of "public a", "private ID a", "loaded a" and "loaded a@d".
func TestKeysNeverChange(t *testing.T) {
	t.Parallel()
	got := append([]uint64{Public("a"), Private("a", id.ID{})}, Loaded("a", "d")...)
	if want := []uint64{0xc97e792649cd08dd, 0x7aebe53532cd1789, 0x428ee9ef96f00aa6, 0x2085e2fe62d081f9, 0xd6c313e743f01689}; !slices.Equal(got, want) {
		t.Errorf("got %#x, want %#x", got, want)
	}
}
