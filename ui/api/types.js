// The fields of API responses that the UI reads. Only the type checker loads this module.
// The agent describes the complete responses at `/v1/openapi.json`. Times are RFC 3339 strings.

/** @typedef {'critical' | 'warning' | 'maintenance' | 'unknown' | 'passing'} Status The API has neither `maintenance` nor `unknown`. */
/** @typedef {'down' | 'maintenance' | 'missing' | 'degraded' | 'unknown' | 'healthy'} Health A service's health. */

/**
 * Where an instance runs.
 * @typedef {object} InstanceAddress
 * @property {string} Node
 * @property {string} ID
 * @property {string} Address
 * @property {number} Port
 */

/**
 * The status of an instance, and how it has changed.
 * @typedef {object} StatusHistory
 * @property {Status} Status
 * @property {string} [Since] When the status last changed.
 * @property {{Time: string, Status: Status}[]} [History] The changes of the status, oldest first.
 */

/**
 * What lists show of an instance besides its address and status.
 * @typedef {object} InstanceDetails
 * @property {string} Service
 * @property {string[]} Tags
 * @property {string} [Kind] A kind such as `connect-proxy`; absent for an ordinary service.
 * @property {string} [ProxyOf] The service that a proxy stands for.
 * @property {string} [Source] The value of the metadata key `external-source`.
 * @property {Pick<Check, 'CheckID' | 'Name' | 'ServiceID' | 'Output'>} [Check] The worst check, unless all pass.
 *   The agent truncates its output.
 * @property {boolean} [Retained] Whether discovery includes the instance although it fails.
 * @property {Check} [callerCheck] Added by the UI if the instance fails for its callers and stays in discovery.
 */

/**
 * A check that monitors run, with their votes.
 * @typedef {object} MonitoredCheck
 * @property {string} ServiceID
 * @property {string} Node
 * @property {string} CheckID
 * @property {Status} Status
 * @property {string} Problem
 * @property {{Monitor: string, Status: string, Output: string}[]} Votes
 */

/** @typedef {InstanceAddress & InstanceDetails & StatusHistory} Instance */

/**
 * @typedef {object} Check
 * @property {string} Node
 * @property {string} CheckID
 * @property {string} Name
 * @property {Status} Status
 * @property {string} Output
 * @property {string} Notes For a maintenance check, the reason of the maintenance.
 * @property {string} Type
 * @property {string} Interval
 * @property {string} ServiceID Empty for a node check.
 * @property {string} ServiceName
 */

/**
 * An instance as the catalog stores it.
 * @typedef {object} Registration
 * @property {string} ID
 * @property {Record<string, string> | null} Meta
 * @property {Record<string, {Address: string, Port: number}>} [TaggedAddresses]
 * @property {{Passing: number, Warning: number}} Weights
 */

/**
 * An instance with its node and its checks.
 * @typedef {object} ServiceEntry
 * @property {CatalogNode} Node
 * @property {Registration} Service
 * @property {Check[]} Checks The checks of the instance and of its node.
 */

/**
 * What is registered on a node.
 * @typedef {object} NodeDetails
 * @property {Registration[] | null} Services
 * @property {Check[] | null} Checks
 */

/**
 * @typedef {object} CatalogNode
 * @property {string} Node
 * @property {string} Address
 * @property {Record<string, string> | null} Meta
 */

/**
 * An invitation that the servers store.
 * @typedef {object} Invitation
 * @property {string} ID
 * @property {string} Group Empty if the invitation is for one node.
 * @property {string} Node Empty if the invitation is for a group.
 * @property {string[]} Services
 * @property {boolean} NoGossip
 * @property {string} Status `valid`, `used`, `expired` or `revoked`.
 * @property {number} Machines The number of its machines that have tokens.
 * @property {string} CreateTime
 * @property {string | null} ExpirationTime
 */

/**
 * One cause of failures, with everything that it affects.
 * @typedef {object} Trouble
 * @property {string} Kind `node`, `service`, `server`, `agent`, `cluster`, `visibility`, or one of a later release.
 * @property {Status} Status
 * @property {string} [Health] The health of `Service`, or of the services in `Touches`.
 * @property {string} [Since]
 * @property {string} [Node]
 * @property {string} [Service]
 * @property {string} [Check] The name of a check, or a title.
 * @property {string} [Output]
 * @property {string} [Remedy] What to do, with commands in backticks.
 * @property {string} [Condition] A stable name, such as `disk-full`.
 * @property {InstanceAddress[]} [Instances] The failing instances.
 * @property {number} [Of] The service's total number of instances.
 * @property {boolean} [OfProxies] Whether the check is one of the instances' proxies.
 * @property {string[]} [Touches] Services on the failing node.
 * @property {string[]} [AskedBy] Dependent services.
 * @property {string[]} [ProbablyAskedBy] The services in `AskedBy` whose dependence is only inferred.
 * @property {string[]} [AskedFrom] Dependent nodes.
 * @property {number} [Omitted] How many more services and nodes another trouble of its subject lists.
 * @property {boolean} [Local] Whether it is a condition of the agent that responds.
 */

/**
 * An entry in the list of recent changes.
 * @typedef {object} Change
 * @property {string} [ID] The ID of the instance or check.
 * @property {'check' | 'service' | 'node' | 'key' | 'server'} Kind
 * @property {number} Index
 * @property {string} Time
 * @property {string} [From] The previous status of a check, if it has had another.
 * @property {string} To A status, a server state, `created`, `changed` or `deleted`.
 * @property {string} [Node]
 * @property {string} [Service]
 * @property {string} [ServiceID] The instance of a check.
 * @property {string} [Name] The name of a check.
 * @property {string} [Key]
 * @property {string} [Output]
 */

/**
 * A server's part in consensus.
 * @typedef {object} Server
 * @property {string} ID
 * @property {string} Node
 * @property {'leads' | 'follows' | 'trails' | 'silent'} State
 * @property {boolean} Voter
 * @property {number} Behind Replication lag in log entries.
 */

/**
 * The leader and the servers of the datacenter.
 * @typedef {object} ClusterState
 * @property {string} [Leader]
 * @property {string} [LeaderlessSince]
 * @property {string} [LastContact] When the server that responds last heard from a leader.
 * @property {Server[]} [Servers]
 * @property {number} [FailureTolerance]
 * @property {number} [Missing] How many more servers a quorum needs.
 */

/**
 * An agent in the gossip pool.
 * @typedef {object} Member
 * @property {string} Name
 * @property {number} Status The gossip status code.
 * @property {Record<string, string>} Tags
 */

/** @typedef {{Gauges: {Name: string, Value: number}[]}} Metrics */

/** @typedef {{Roots: {Active: boolean, NotAfter: string}[] | null}} MeshRoots */

/**
 * The feature level of the cluster, and when it will rise.
 * @typedef {object} Upgrade
 * @property {number} FeatureLevel
 * @property {number} SupportedLevel
 * @property {boolean} Held
 * @property {number | null} RisesInSeconds
 * @property {{Level: number | null}[]} Servers
 */

/**
 * A Vivaldi network coordinate, in seconds.
 * @typedef {object} Coordinate
 * @property {number[]} Vec
 * @property {number} Height
 * @property {number} Adjustment
 */

/**
 * @typedef {object} NodeCoordinate
 * @property {string} Node
 * @property {Coordinate} Coord
 */

/**
 * A service that calls another, or that another calls.
 * @typedef {object} Dependency
 * @property {string} Name
 * @property {boolean} [Probable] Whether the caller is inferred from being the only other service of its node.
 */

/**
 * The callers of a service, and the services that it calls.
 * @typedef {object} Topology
 * @property {Dependency[] | null} Downstreams
 * @property {Dependency[] | null} Upstreams
 * @property {string[]} [UnidentifiedNodes] The nodes of callers that are known only by their node.
 */

/**
 * @typedef {object} Traffic
 * @property {TrafficRow[]} Rows
 * @property {string[]} Incomplete Why reported calls may be missing.
 */

/**
 * The calls from one caller to one target.
 * @typedef {object} TrafficRow
 * @property {string} From Empty for a sidecar without a service.
 * @property {string} FromNode
 * @property {string} Service Empty for names that have never had an instance.
 * @property {string} To The service with its subset and datacenter.
 * @property {boolean} TCP
 * @property {boolean} [Plain] Whether some calls were sent without mutual TLS.
 * @property {number} Sidecars With 0, only the calls that the target has refused are known.
 * @property {Record<'OK' | 'ClientErrors' | 'ServerErrors' | 'Undelivered' | 'Denied', number>} Rates Per second.
 * @property {boolean} Failing
 * @property {string} P50
 * @property {string} P99
 * @property {string} LastFailure
 * @property {number | null} [LastFailureAgeMs]
 */

/**
 * @typedef {object} Session
 * @property {string} ID
 * @property {string} Name
 * @property {string} Node
 * @property {string} TTL
 * @property {string} Behavior
 * @property {number} LockDelay In nanoseconds.
 * @property {string[] | null} NodeChecks
 * @property {{ID: string}[] | null} ServiceChecks
 */

/**
 * An entry of the key/value store.
 * @typedef {object} KeyEntry
 * @property {string} Key
 * @property {string | null} Value The value in Base64.
 * @property {string} Flags A 64-bit integer, which the client keeps as a string.
 * @property {number} ModifyIndex
 * @property {string} [Session] The session that holds the lock.
 */

/** @typedef {{Key: string, Session: string}} Lock */

/**
 * @typedef {object} TransactionResult
 * @property {{KV: KeyEntry}[] | null} Results
 * @property {{OpIndex: number, What: string}[] | null} Errors
 */

/**
 * A link to a policy or role, a service or node identity, or a templated policy.
 * @typedef {object} Grant
 * @property {string} [ID]
 * @property {string} [Name]
 * @property {string} [ServiceName]
 * @property {string} [NodeName]
 * @property {string} [Datacenter]
 * @property {string} [TemplateName]
 * @property {{name: string}} [TemplateVariables]
 * @property {string[]} [Datacenters]
 */

/**
 * An auth method by which people sign in.
 * @typedef {object} SignInMethod
 * @property {string} Name
 * @property {string} DisplayName
 */

/**
 * A token, a policy or a role.
 * @typedef {object} AclObject
 * @property {string} [ID] Only a policy or a role has this field.
 * @property {string} [Name] Only a policy or a role has this field.
 * @property {string} [Description]
 * @property {number} [ModifyIndex]
 * @property {string} [AccessorID]
 * @property {string} [SecretID]
 * @property {boolean} [Local]
 * @property {string} [AuthMethod]
 * @property {{Name: string, Subject: string}} [Holder] Who has logged in for the token.
 * @property {string} [CreateTime]
 * @property {string} [ExpirationTime]
 * @property {string} [ExpirationTTL] Sent only to create a token.
 * @property {string} [Rules] Absent in lists.
 * @property {string[] | null} [Datacenters]
 * @property {Grant[]} [Policies]
 * @property {Grant[]} [Roles]
 * @property {Grant[]} [ServiceIdentities]
 * @property {Grant[]} [NodeIdentities]
 * @property {Grant[]} [TemplatedPolicies]
 */

/**
 * The data of an event of `/v1/watch`. `type` is the event's name.
 * @template Name, Row
 * @template [Rows=Row[]]
 * @typedef {{Watch: Name} & (
 *   | {type: 'snapshot', Rows: Rows}
 *   | {type: 'set', Key: string, Row: Row}
 *   | {type: 'delete', Key: string, Row?: undefined}
 * )} KeyedEvent
 */

/**
 * @typedef {KeyedEvent<'instances', Instance>
 *   | KeyedEvent<'nodes', CatalogNode>
 *   | KeyedEvent<'state', ClusterState[keyof ClusterState], ClusterState>
 *   | {Watch: 'troubles', type: 'snapshot', Rows: Trouble[]}
 *   | {Watch: 'changes', type: 'snapshot', Rows: Change[]}
 * } WatchEvent
 */

/**
 * A condition on a header or a query parameter. Without a text, it requires only that the name is present.
 * @typedef {{Name: string, Invert?: boolean}
 *   & Partial<Record<'Exact' | 'Prefix' | 'Suffix' | 'Contains' | 'Regex', string>>} ValueCondition
 */

/**
 * What an HTTP request must match.
 * @typedef {object} HttpConditions
 * @property {string} [PathExact]
 * @property {string} [PathPrefix]
 * @property {string} [PathRegex]
 * @property {string[]} [Methods]
 * @property {ValueCondition[]} [Header]
 * @property {ValueCondition[]} [QueryParam]
 */

/** @typedef {{Providers?: object[]}} JwtRequirement */

/** @typedef {{Action: string, HTTP?: HttpConditions, JWT?: JwtRequirement}} HttpPermission */

/**
 * @typedef {object} Intention
 * @property {string} [ID] Only if it was created by ID.
 * @property {string} SourceName
 * @property {string} DestinationName
 * @property {string} [SourcePeer]
 * @property {string} [Action] Absent if there are permissions.
 * @property {HttpPermission[]} [Permissions]
 * @property {JwtRequirement} [JWT]
 * @property {string} [Description]
 * @property {Record<string, string>} [Meta] Its own if it has an ID, and otherwise that of its config entry.
 * @property {number} [Precedence]
 * @property {number} [CreateIndex] Absent until it is stored.
 */

/**
 * How a route changes and repeats a request.
 * @typedef {object} RouteDestination
 * @property {string} [PrefixRewrite]
 * @property {string} [RequestTimeout]
 * @property {number} [NumRetries]
 * @property {object} [RequestHeaders]
 * @property {object} [ResponseHeaders]
 */

/** @typedef {{Definition: {Match?: {HTTP?: HttpConditions}, Destination?: RouteDestination}, NextNode: string}} ChainRoute */

/**
 * A router, a splitter or a resolver.
 * @typedef {object} ChainNode
 * @property {ChainRoute[]} [Routes]
 * @property {{Weight?: number, NextNode: string}[]} [Splits]
 * @property {{Target: string, Failover?: {Targets?: string[]}}} [Resolver]
 */

/**
 * The instances at which a discovery chain ends.
 * @typedef {object} ChainTarget
 * @property {string} Service
 * @property {string} [ServiceSubset]
 * @property {{Filter?: string}} Subset
 * @property {string} [Datacenter]
 * @property {string} [Peer]
 */

/**
 * A discovery chain: the path from a service's name to its instances.
 * @typedef {object} Chain
 * @property {string} Datacenter
 * @property {boolean} [Default] Whether no config entry has shaped the chain.
 * @property {string} StartNode
 * @property {Record<string, ChainNode>} Nodes
 * @property {Record<string, ChainTarget>} Targets
 */

/** @typedef {{Chain: Chain}} ChainResponse */

/**
 * An address of an API gateway, and where it leads.
 * @typedef {object} Publication
 * @property {string} Gateway
 * @property {string} Address
 * @property {boolean} IsLink Whether a browser can open the address.
 * @property {string} Conditions Further conditions on requests, in words.
 * @property {string[]} Services
 * @property {string} Redirect The host to which requests are redirected.
 * @property {string} Problem Why the traffic does not arrive.
 */

/** @typedef {{Addresses: Publication[], Published: Publication[]}} Publications */

export {};
