package driver

import "regexp"

var planCacheMode = regexp.MustCompile(`(^|[?&\s])plan_cache_mode\s*=\s*(\w+|'\w+')&?`)

// WithoutPlanCacheMode drops a parameter that only tunes the application's queries, and that the relay would refuse.
func WithoutPlanCacheMode(url string) string { return planCacheMode.ReplaceAllString(url, "$1") }
