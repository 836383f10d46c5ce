// This module breaks each rule of deps_rules_test.go on purpose.
module example.com/fixture

go 1.27

require example.com/library v0.0.0

replace example.com/library => ./library
