package accounts

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// Two records must share a group exactly if each depends on the other. Otherwise the one that takes a name comes later.
func TestReleasesAreOrderedByWhatTheyTake(t *testing.T) {
	const n = 9
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		releases := make([]release, n)
		var dependsOn [n][n]bool
		for i := range releases {
			releases[i].givesUp = []string{fmt.Sprint(i)}
			dependsOn[i][i] = true
			for range rng.IntN(3) {
				holder := rng.IntN(n)
				releases[i].takes = append(releases[i].takes, fmt.Sprint(holder), "a free name")
				dependsOn[i][holder] = true
			}
		}
		for via := range n {
			for pair := range n * n {
				if i, j := pair/n, pair%n; dependsOn[i][via] && dependsOn[via][j] {
					dependsOn[i][j] = true
				}
			}
		}
		position := map[int]int{}
		groups := orderReleases(releases)
		for p, group := range groups {
			for _, i := range group {
				position[i] = p
			}
		}
		for pair := range n * n {
			i, j := pair/n, pair%n
			isCycle := dependsOn[i][j] && dependsOn[j][i]
			isTooEarly := dependsOn[i][j] && position[i] < position[j]
			if len(position) != n || isTooEarly || isCycle != (position[i] == position[j]) {
				t.Fatalf("seed %d: records %d and %d are misplaced in %v", seed, i, j, groups)
			}
		}
	}
}
