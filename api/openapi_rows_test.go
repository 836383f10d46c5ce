package api

import (
	"encoding/json"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

// Client generators need a schema for every response, including streamed lists.
func TestOpenAPIDescribesEveryStreamedResponse(t *testing.T) {
	tier.LongUnderRace(t)
	type response struct{ Content map[string]any }
	var doc struct {
		Paths map[string]map[string]struct {
			Summary   string
			Responses map[string]response
		}
	}
	noError(t, json.Unmarshal([]byte(openAPIJSON(t)), &doc))
	lists := 0
	for path, calls := range doc.Paths {
		for method, c := range calls {
			if !strings.Contains(c.Summary, "JSON lines of") {
				continue
			}
			lists++
			if c.Responses["200"].Content[wire.JSONLines] == nil {
				t.Errorf("%s %s has no schema for its JSON Lines response: add its type to jsonLinesTypes", method, path)
			}
		}
	}
	if lists < 20 {
		t.Errorf("only %d calls answer with lists: is this test blind?", lists)
	}
}
