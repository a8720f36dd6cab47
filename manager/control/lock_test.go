package control

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNoHintAboutAFormerUnlockKeyRemovesTheLastManager(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		managers       byte
		unlocked       int
		advisesToLeave bool
	}{{1, 0, false}, {3, 0, false}, {3, 2, true}} {
		w := newWorld(t, tt.managers)
		_, err := w.DB.Update(w.Ctx(), nil, func(tx *store.Tx) error {
			c := proto.CloneOf(tx.Cluster())
			c.UnlockNumber = 2 // autolock was turned on and off
			for m := range tx.Members() {
				if len(c.GetKeyHolders()) < tt.unlocked {
					c.KeyHolders = append(c.KeyHolders, &modelv1.KeyHolder{Node: m.GetNode(), Locked: 2})
				}
			}
			return tx.PutCluster(c)
		})
		if err != nil {
			t.Fatal(err)
		}
		_, err = w.GetUnlockKey(w.Ctx(), &controlv1.GetUnlockKeyRequest{})
		if hint := rpc.HintOf(err); !strings.Contains(hint, "the former key") || strings.Contains(hint, "leave --force") != tt.advisesToLeave {
			t.Errorf("%+v: got the hint %q", tt, hint)
		}
	}
}
