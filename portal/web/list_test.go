package web

import (
	"net/http/httptest"
	"testing"
)

func TestPaginateReachesEveryItem(t *testing.T) {
	items := func(yield func(int, error) bool) {
		for i := 1; i <= 6 && yield(i, nil); i++ {
		}
	}
	const link = "/list?a=b&page="
	first, last := Pager{1, 2, "", link + "2"}, Pager{5, 6, link + "1", ""}
	for page, want := range map[string]Pager{"": first, "x": first, "-1": first, "2": {3, 4, link + "1", link + "3"}, "3": last, "9": last} {
		got, p, err := Paginate(&Request{HTTP: httptest.NewRequest("GET", link+page, nil)}, "/list", items, 2)
		if err != nil || p != want || len(got) != 2 || got[0] != want.First {
			t.Errorf("page %q: got %v, %+v, %v; want %+v", page, got, p, err, want)
		}
	}
}
