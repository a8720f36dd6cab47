package server

import (
	"io/fs"
	"mime"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	"github.com/skep-project/skep/cli/ui/view"
)

func TestTheSystemDoesNotChooseTheTypesOfStaticFiles(t *testing.T) {
	t.Parallel()
	const wrong = "application/x-of-the-registry"
	files, err := fs.ReadDir(view.Static(), ".")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if err := mime.AddExtensionType(path.Ext(file.Name()), wrong); err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		New(Config{}).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/static/"+file.Name(), http.NoBody))
		if got := w.Header().Get("Content-Type"); w.Code != http.StatusOK || got == wrong || got == "" {
			t.Errorf("%s: got status %d and type %q", file.Name(), w.Code, got)
		}
	}
}
