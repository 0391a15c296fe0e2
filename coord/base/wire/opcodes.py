"""Which request and which reply belong to each op code."""

from typing import Any

from coord.base.wire import requests as r
from coord.base.wire.multi import MultiReply, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.reservations import (
    ChangeReservationRequest,
    GetReservationRequest,
    ReservationReply,
    ReserveRequest,
)

__all__ = ["EXCHANGES", "OpCode"]

EXCHANGES: dict[OpCode, tuple[type[Any], type[Any] | None]] = {
    OpCode.CREATE: (r.CreateRequest, r.CreateReply),
    OpCode.DELETE: (r.DeleteRequest, None),
    OpCode.EXISTS: (r.ExistsRequest, r.ExistsReply),
    OpCode.GET_DATA: (r.GetDataRequest, r.GetDataReply),
    OpCode.SET_DATA: (r.SetDataRequest, r.SetDataReply),
    OpCode.GET_ACL: (r.GetAclRequest, r.GetAclReply),
    OpCode.SET_ACL: (r.SetAclRequest, r.SetAclReply),
    OpCode.GET_CHILDREN: (r.GetChildrenRequest, r.GetChildrenReply),
    OpCode.SYNC: (r.SyncRequest, r.SyncReply),
    OpCode.PING: (r.PingRequest, None),
    OpCode.GET_CHILDREN2: (r.GetChildren2Request, r.GetChildren2Reply),
    OpCode.CHECK: (r.CheckRequest, None),
    OpCode.MULTI: (MultiRequest, MultiReply),
    OpCode.CREATE2: (r.CreateRequest, r.Create2Reply),
    OpCode.RECONFIG: (r.ReconfigRequest, r.GetDataReply),
    OpCode.CHECK_WATCHES: (r.CheckWatchesRequest, None),
    OpCode.REMOVE_WATCHES: (r.RemoveWatchesRequest, None),
    OpCode.CREATE_CONTAINER: (r.CreateRequest, r.Create2Reply),
    OpCode.DELETE_CONTAINER: (r.DeleteContainerRequest, None),
    OpCode.CREATE_TTL: (r.CreateTtlRequest, r.Create2Reply),
    OpCode.MULTI_READ: (MultiRequest, MultiReply),
    OpCode.AUTH: (r.AuthRequest, None),
    OpCode.SET_WATCHES: (r.SetWatchesRequest, None),
    OpCode.SASL: (r.SaslRequest, r.SaslReply),
    OpCode.GET_EPHEMERALS: (r.GetEphemeralsRequest, r.GetEphemeralsReply),
    OpCode.GET_ALL_CHILDREN_NUMBER: (r.GetAllChildrenNumberRequest, r.GetAllChildrenNumberReply),
    OpCode.SET_WATCHES2: (r.SetWatches2Request, None),
    OpCode.ADD_WATCH: (r.AddWatchRequest, r.ErrorReply),
    OpCode.WHO_AM_I: (r.WhoAmIRequest, r.WhoAmIReply),
    OpCode.CREATE_SESSION: (r.CreateSessionRequest, None),
    OpCode.CLOSE_SESSION: (r.CloseSessionRequest, None),
    OpCode.BACKUP: (r.BackupRequest, r.BackupReply),
    OpCode.ALTER: (r.AlterRequest, r.AlterReply),
    OpCode.ENTRIES: (r.EntriesRequest, r.EntriesReply),
    OpCode.PLACE: (r.PlaceRequest, None),
    OpCode.CHANGES: (r.ChangesRequest, r.ChangesReply),
    OpCode.HISTORY: (r.HistoryRequest, r.BackupReply),
    OpCode.INTRODUCE: (r.IntroduceRequest, None),
    OpCode.WHEREABOUTS: (r.WhereaboutsRequest, r.WhereaboutsReply),
    OpCode.CHANGE_USER: (r.ChangeUserRequest, r.ChangeUserReply),
    OpCode.USERS: (r.UsersRequest, r.UsersReply),
    OpCode.TOP: (r.TopRequest, r.TopReply),
    OpCode.FORGET: (r.ForgetRequest, r.ForgetReply),
    OpCode.RESERVE: (ReserveRequest, ReservationReply),
    OpCode.CHANGE_RESERVATION: (ChangeReservationRequest, ReservationReply),
    OpCode.GET_RESERVATION: (GetReservationRequest, ReservationReply),
}
"""Op code -> (request, reply). The reply is None if it has no body."""
