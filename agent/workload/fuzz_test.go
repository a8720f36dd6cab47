package workload

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

func FuzzState(f *testing.F) {
	credential, dir := &workloadv1.Credential{Certificate: &workloadv1.Certificate{Chain: [][]byte{[]byte("leaf")}, Lifetime: 1}}, f.TempDir()
	seed, _ := proto.Marshal(&workloadv1.TaskState{Settings: &modelv1.ServiceIdentity{}, Current: credential, Reserve: credential})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := os.WriteFile(filepath.Join(dir, stateFile), data, 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := loadState(dir)
		if err != nil {
			return
		}
		if now := time.Now(); needsReserve(s, now) {
			s.Current = s.GetReserve()
		}
		if c := (&task{id: id.New(), current: view{state: s}}).describe(); c.GetState() == modelv1.CertificateState_CERTIFICATE_STATE_NONE || nextLook(s, time.Now()) <= 0 {
			t.Errorf("an accepted state has no certificate, or no pause: %v", c)
		}
	})
}
