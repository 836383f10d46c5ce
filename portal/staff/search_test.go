package staff

import (
	"testing"

	"bsmtpd/api/wire"
)

func TestSearchRecognizesASenderQuery(t *testing.T) {
	hits := []wire.Hit{{Kind: wire.HitAccount, Name: "jansen"}, {Kind: wire.HitMessage, Sender: "anna@shop.example"}}
	for query, want := range map[string]string{
		"anna@shop.example": "anna@shop.example", "Anna@Shop.example": "Anna@Shop.example", "@shop.example": "@shop.example", "shop.example": "@shop.example",
		"info@jansen.example": "", "jansen": "", "op.example": "", "bert@shop.example": "",
	} {
		if got := matchedSender(wire.SearchResults{Query: query, Hits: hits}); got != want {
			t.Errorf("%q: %q, not %q", query, got, want)
		}
	}
}
