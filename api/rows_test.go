package api

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

// Whoever makes a client from the document gets the fields of each answer, of lists as well.
func TestTheDocumentTellsWhatEachAnswerHolds(t *testing.T) {
	tier.LongUnderRace(t)
	w := newTown(t)
	r, err := http.Get(w.tcp.URL + wire.Prefix + "/openapi.json")
	run(t, err)
	defer r.Body.Close()
	type answer struct{ Content map[string]any }
	var doc struct {
		Paths map[string]map[string]struct {
			Summary   string
			Responses map[string]answer
		}
	}
	run(t, json.NewDecoder(r.Body).Decode(&doc))
	lists := 0
	for path, calls := range doc.Paths {
		for how, c := range calls {
			if !strings.Contains(c.Summary, "JSON lines of") {
				continue
			}
			lists++
			if c.Responses["200"].Content[wire.JSONLines] == nil {
				t.Errorf("%s %s does not tell what a line of its answer is: add it to rows", how, path)
			}
		}
	}
	if lists < 20 {
		t.Errorf("only %d calls answer with lists: is this test blind?", lists)
	}
}
