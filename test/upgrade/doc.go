// Package upgrade tests operator procedures on clusters of the built program, on loopback addresses. It covers the data
// of every release, upgrades and rollbacks, rolling restarts under load, and mistakes such as using the wrong token,
// data directory or backup. The previous release is built from the Git history. The data of older ones is in testdata.
package upgrade
