package wire

// RouteRequest is a request to test a new route and save it.
type RouteRequest struct {
	Route  string `json:"route" doc:"in the format of an account's route. Only operators can use LMTP or a client certificate. If empty, a domain uses the account's route, and an account uses its first fixed IP address, port 25" example:"mail.jansen.example:2525"`
	DryRun bool   `json:"dry_run,omitempty" doc:"test the route without saving it"`
	Anyway bool   `json:"anyway,omitempty" doc:"force: save the route even if the test fails; provider only"`
	Locale string `json:"locale,omitempty" enum:"en,nl" doc:"language of the test results; defaults to en"`

	RoutePassword string `json:"route_password,omitempty" writeOnly:"true" doc:"password for the user in route. If omitted or empty, the stored one is kept unless the host or user changes; customers and partners keep only their own"`
}

// AddressRoute is the route of some addresses in a domain, which takes precedence over the domain's route and kind.
type AddressRoute struct {
	Addresses     []string `json:"addresses" doc:"local parts; requests may add @ and the domain"`
	Route         string   `json:"route" doc:"same format as an account's route"`
	RoutePassword string   `json:"route_password,omitempty" writeOnly:"true" doc:"as in Account"`
}

// AddressRouteRequest requests a test of a route for some addresses in a domain. An empty route removes their route
// without a test.
type AddressRouteRequest struct {
	Addresses []string `json:"addresses" doc:"as in AddressRoute"`
	RouteRequest
}

// RouteTestResult is the result of a route test.
type RouteTestResult struct {
	Route   string  `json:"route" doc:"the tested route, including the port"`
	Taken   bool    `json:"taken" doc:"the route was saved"`
	Verdict Verdict `json:"verdict" enum:"skip,ok,warn,bad"`
	Checks  []Check `json:"checks" doc:"an address check, a server check, and a domain check for each tested domain"`
}
