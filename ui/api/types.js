// The fields of API responses that the UI reads. Only the type checker loads this module.
// The agent describes the complete responses at `/v1/openapi.json`. Times are RFC 3339 strings.

/** @typedef {'critical' | 'warning' | 'out' | 'passing'} Status The UI sets `out` for maintenance mode. */

/**
 * @typedef {object} InstanceAddress
 * @property {string} Node
 * @property {string} ID
 * @property {string} Address
 * @property {number} Port
 */

/**
 * @typedef {object} StatusHistory
 * @property {Status} Status
 * @property {string} Since When the status last changed.
 * @property {{Time: string, Status: Status}[]} [History] Oldest first.
 */

/**
 * @typedef {object} InstanceDetails
 * @property {string} Service
 * @property {string[]} Tags
 * @property {Omit<Check, 'Node' | 'Status'>} [Check] The worst check, unless all pass.
 */

/** @typedef {InstanceAddress & InstanceDetails & StatusHistory} Instance */

/**
 * @typedef {object} Check
 * @property {string} Node
 * @property {string} CheckID
 * @property {string} Name
 * @property {Status} Status
 * @property {string} Output
 * @property {string} ServiceID Empty for a node check.
 */

/**
 * @typedef {object} CatalogNode
 * @property {string} Node
 * @property {string} Address
 * @property {Record<string, string> | null} Meta
 */

/**
 * One cause of failures, with everything that it affects.
 * @typedef {object} Trouble
 * @property {'node' | 'service' | 'server'} Kind
 * @property {Status} Status
 * @property {string} Since
 * @property {string} Node
 * @property {string} Service
 * @property {string} Check
 * @property {string} Output
 * @property {InstanceAddress[]} Instances The failing instances.
 * @property {number} Of The service's total number of instances.
 * @property {string[]} Touches Services on the failing node.
 * @property {string[]} AskedBy Dependent services.
 * @property {string[]} AskedFrom Dependent nodes.
 */

/**
 * @typedef {object} Change
 * @property {'check' | 'service' | 'node' | 'key' | 'server'} Kind
 * @property {number} Index
 * @property {string} Time
 * @property {string} To A status, a server state, `created`, `changed` or `deleted`.
 * @property {string} [Node]
 * @property {string} [Service]
 * @property {string} [Name] The name of a check.
 * @property {string} [Key]
 * @property {string} [Output]
 */

/**
 * @typedef {object} Server
 * @property {string} ID
 * @property {string} Node
 * @property {'leads' | 'follows' | 'trails' | 'silent'} State
 * @property {boolean} Voter
 * @property {number} Behind Replication lag in log entries.
 */

/**
 * @typedef {object} ClusterState
 * @property {string} [Leader]
 * @property {string} [LeaderlessSince]
 * @property {Server[]} [Servers]
 * @property {number} [FailureTolerance]
 * @property {number} [Missing] How many more servers a quorum needs.
 */

/**
 * @typedef {object} Member
 * @property {number} Status The gossip status code.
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
 * @typedef {object} Topology
 * @property {{Name: string}[] | null} Downstreams
 * @property {{Name: string}[] | null} Upstreams
 */

/**
 * @typedef {object} Session
 * @property {string} ID
 * @property {string} Name
 * @property {string} Node
 * @property {string} TTL
 * @property {string} Behavior
 */

/**
 * @typedef {object} KeyEntry
 * @property {string} Key
 * @property {string | null} Value Base64.
 * @property {string} Flags A 64-bit integer, which the client keeps as a string.
 * @property {number} ModifyIndex
 * @property {string} [Session] The lock holder.
 */

/**
 * @typedef {object} TransactionResult
 * @property {{KV: KeyEntry}[] | null} Results
 * @property {{What: string}[] | null} Errors
 */

/**
 * @typedef {object} AclLink
 * @property {string} ID
 * @property {string} Name
 */

/**
 * @typedef {object} AclToken
 * @property {string} AccessorID
 * @property {string} Description
 * @property {AclLink[]} [Policies]
 * @property {AclLink[]} [Roles]
 * @property {{ServiceName: string}[]} [ServiceIdentities]
 */

/**
 * @typedef {object} AclPolicy
 * @property {string} ID
 * @property {string} Name
 * @property {string} Description
 * @property {string} [Rules] Absent in lists.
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

export {};
