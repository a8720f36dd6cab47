package main

import (
	"bytes"
	"context"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestThePageOnTheAPIShowsTheCodeOfThisProgram(t *testing.T) {
	unindented := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(text), "\t", "")
	}
	program := unindented("main.go") + unindented("dial.go") + unindented("services.go")
	page := unindented("../../docs/reference/api.md")
	blocks := regexp.MustCompile("(?s)```go(\n.*?)```").FindAllStringSubmatch(page, -1)
	if len(blocks) == 0 {
		t.Error("the page has no Go code")
	}
	for _, block := range blocks {
		if !strings.Contains(program, block[1]) {
			t.Errorf("the program lacks this code of the page:%s", block[1])
		}
	}
}

// A failingManager answers updates with a series of codes, which a real one cannot be made to do. integration/cli runs
// the program against a real one.
type failingManager struct {
	controlv1.UnimplementedControlServer
	answers []codes.Code
	updates chan *controlv1.UpdateServiceRequest
}

func (m *failingManager) GetService(context.Context, *controlv1.GetServiceRequest) (*controlv1.GetServiceResponse, error) {
	return &controlv1.GetServiceResponse{Service: &controlv1.ServiceView{Service: &modelv1.Service{
		Meta: &modelv1.Meta{Version: uint64(1 + len(m.updates))},
		Spec: &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{}}},
	}}}, nil
}

func (m *failingManager) UpdateService(_ context.Context, req *controlv1.UpdateServiceRequest) (*controlv1.UpdateServiceResponse, error) {
	code := m.answers[len(m.updates)]
	m.updates <- req
	return &controlv1.UpdateServiceResponse{}, status.Error(code, "")
}

func TestARetryKeepsTheRequestIDAndAConflictGetsANewOne(t *testing.T) {
	manager := &failingManager{
		answers: []codes.Code{codes.Unavailable, codes.Aborted, codes.OK},
		updates: make(chan *controlv1.UpdateServiceRequest, 3),
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	controlv1.RegisterControlServer(server, manager)
	go server.Serve(listener)
	defer server.Stop()
	conn, err := newClient(listener.Addr().String(), insecure.NewCredentials())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if err := scale(t.Context(), controlv1.NewControlClient(conn), "web", 3); err != nil || len(manager.updates) != 3 {
		t.Fatalf("got %d updates and the error %v, want 3 and none", len(manager.updates), err)
	}
	first, retry, next := <-manager.updates, <-manager.updates, <-manager.updates
	if !bytes.Equal(retry.GetRequestId(), first.GetRequestId()) {
		t.Errorf("the retry has the id %x, want %x", retry.GetRequestId(), first.GetRequestId())
	}
	if bytes.Equal(next.GetRequestId(), first.GetRequestId()) || next.GetVersion() == first.GetVersion() {
		t.Errorf("after a conflict: got %v, want another id and version than in %v", next, first)
	}
}
