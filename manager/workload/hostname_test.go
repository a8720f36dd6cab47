package workload_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// members stores the service pg, and returns its tasks db1 and db2. They have revision 1, while the target has another host name.
func (m *manager) members() (db1, db2 id.ID) {
	pg, db1, db2 := id.New(), id.New(), id.New()
	for i, hostname := range []string{"db{{.Task.Slot}}", "next{{.Task.Slot}}"} {
		template := &modelv1.TaskTemplate{Identity: &modelv1.ServiceIdentity{}, Container: &modelv1.ContainerSpec{Hostname: hostname}}
		m.do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: pg.Bytes(), Number: uint64(i + 1), Template: template}}})
	}
	m.do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: pg.Bytes(), Spec: &modelv1.ServiceSpec{Name: "pg"}, Current: 1, Target: 2, LastRevision: 2}}})
	for i, x := range []id.ID{db1, db2} {
		m.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: x.Bytes(), Service: pg.Bytes(), Revision: 1, Slot: uint64(i + 1), Node: nodeA.Bytes(), Desired: taskstate.Running,
		}}})
	}
	return db1, db2
}

// renew returns the certificate and the fallback certificate of a task, and their root.
func (m *manager) renew(task id.ID) (certificates []tls.Certificate, roots *x509.CertPool) {
	m.Helper()
	key, _ := ca.NewKey()                             // it never fails
	der, _ := x509.MarshalPKIXPublicKey(key.Public()) // nor does this
	resp, err := m.Sign(rpc.WithCaller(m.Context(), rpc.Caller{Node: nodeA}), &workloadv1.SignRequest{Task: task.Bytes(), PublicKey: der, ReservePublicKey: der})
	if err != nil {
		m.Fatal(err)
	}
	parse := func(der []byte) *x509.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			m.Fatal(err)
		}
		return c
	}
	for _, c := range []*workloadv1.Certificate{resp.GetCertificate(), resp.GetReserve()} {
		certificates = append(certificates, tls.Certificate{Certificate: c.GetChain(), PrivateKey: key, Leaf: parse(c.GetChain()[0])})
	}
	roots = x509.NewCertPool()
	roots.AddCert(parse(resp.GetCertificate().GetRoot()))
	return certificates, roots
}

// handshake connects client to server with mutual TLS. The client verifies that the server has the name.
func handshake(client, server tls.Certificate, roots *x509.CertPool, name string) error {
	clientEnd, serverEnd := net.Pipe()
	served := make(chan error)
	go func() {
		err := tls.Server(serverEnd, &tls.Config{
			Certificates: []tls.Certificate{server}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: roots, MinVersion: tls.VersionTLS13,
		}).Handshake()
		served <- errors.Join(err, serverEnd.Close())
	}()
	// A pipe has no buffer, so an alert would wait for a server that is still writing.
	buffered, writer := io.Pipe()
	go func() { _, _ = io.Copy(clientEnd, buffered) }()
	err := tls.Client(writesTo{clientEnd, writer}, &tls.Config{Certificates: []tls.Certificate{client}, RootCAs: roots, ServerName: name, MinVersion: tls.VersionTLS13}).Handshake()
	_, _ = io.Copy(io.Discard, clientEnd)
	return errors.Join(err, <-served, writer.Close())
}

type writesTo struct {
	net.Conn
	writer io.Writer
}

func (w writesTo) Write(p []byte) (int, error) { return w.writer.Write(p) }

func TestAMemberVerifiesAnotherByItsHostNameAndNotByASiblingsName(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	db1, db2 := m.members()
	clients, roots := m.renew(db1)
	servers, _ := m.renew(db2)
	for _, server := range servers {
		for _, name := range []string{"db2", "DB2", "pg"} {
			if err := handshake(clients[0], server, roots, name); err != nil {
				t.Errorf("db2 as %s: %v", name, err)
			}
		}
		for _, name := range []string{"db1", "db3", "next2", "tasks.db2"} {
			if err := handshake(clients[0], server, roots, name); !errors.As(err, new(x509.HostnameError)) {
				t.Errorf("db2 as %s: got %v, want a wrong host name", name, err)
			}
		}
	}
}

func TestEachRenewalDecidesAgainOnTheHostName(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	db1, db2 := m.members()
	wantNames := func(when string, task id.ID, want string) {
		t.Helper()
		certificates, _ := m.renew(task)
		if got := strings.Join(certificates[0].Leaf.DNSNames, " "); got != want {
			t.Errorf("%s: got %s, want %s", when, got, want)
		}
	}
	create := func(name string) {
		x := m.service(name, nil)
		if _, err := m.db.Update(t.Context(), nil, func(tx *store.Tx) error { return tx.Claim(store.ClaimServiceName, name, x) }); err != nil {
			t.Fatal(err)
		}
	}
	for _, similar := range []string{"d", "db", "db22", "Db3"} {
		create(similar)
	}
	wantNames("beside similar names", db2, "pg tasks.pg db2")
	create("dB2")
	wantNames("with a service of that name", db2, "pg tasks.pg")
	wantNames("the sibling", db1, "pg tasks.pg db1")
}
